// Makes Python flush its standard output just before it renames a checkpoint into place, so that the leaf sees what was
// printed before that version. Python would otherwise hold it back, and a kill would lose it unnoticed. Turning the buffer
// off is no alternative: unbuffered Python drops the rest of a write that a signal interrupts.
import EventLoop
import Model
import Transport

final class PythonFlushing {
    /// Without links.
    let folder: String
    private let text: [UInt8]

    /// - Parameter name: the checkpoint's name, without its directory.
    init(before name: String, scratch: String) {
        text = Array(PythonFlushing.module(for: name).utf8)
        folder = "\(realPath(scratch) ?? scratch)/coterie-python-\(hexadecimal(.random(in: 0 ... .max)))"
    }

    deinit { RawPath(folder).remove() }

    /// Python imports `sitecustomize` as it starts. This one then imports the module that it hides, if there is one.
    private static func module(for name: String) -> String {
        """
        import os, sys

        def _flush(event, arguments, name=bytes(bytearray(\(Array(name.utf8)))), process=os.getpid(), os=os, sys=sys):
            # A forked child has a copy of its parent's buffer, which must not be written twice.
            if event == "os.rename" and os.getpid() == process:
                try:
                    if os.path.basename(os.fsencode(arguments[1])) == name:
                        for stream in (sys.stdout, sys.__stdout__):
                            # In a signal handler that has interrupted a write, this fails before any text is dropped.
                            getattr(stream, "buffer", stream).flush()
                            stream.flush()
                except Exception:
                    pass  # The program's own next write meets the same fault.

        if hasattr(sys, "addaudithook"):
            sys.addaudithook(_flush)
        sys.path[:] = [entry for entry in sys.path if entry != os.path.dirname(__file__)]
        _own = sys.modules.pop("sitecustomize")
        try:
            import sitecustomize
        except ImportError as error:
            if getattr(error, "name", None) not in (None, "sitecustomize"):
                raise
        finally:
            sys.modules.setdefault("sitecustomize", _own)

        """
    }

    /// Returns a command's variables with the module on Python's path. Call this for each attempt, because an earlier one
    /// may have removed the file.
    func install(in variables: [String: String]) throws(CoterieError) -> [String: String] {
        try makeDirectory(folder, mode: 0o755)
        let path: String = folder + "/sitecustomize.py"
        if readPrefix(ofFile: path, limit: text.count + 1) != text { try writeFileDurably(path, text, mode: 0o644) }
        let own: String = variables["PYTHONPATH"] ?? CommandProcess.inherited["PYTHONPATH"] ?? ""
        return variables.merging(["PYTHONPATH": own.isEmpty ? folder : "\(folder):\(own)"]) { $1 }
    }
}
