import Model
import Testing

@Suite struct ParentDirectoryTests {
    @Test(arguments: [
        ("/a/b", "/a"), ("/a/b/", "/a"), ("/a//b", "/a"), ("/a", "/"), ("/", "/"), ("a/b", "a"), ("a", "."), ("", "."),
        ("/a/\u{301}b", "/a"),
    ])
    func theLastNameIsDropped(path: String, parent: String) { #expect(path.parentDirectory == parent) }
}
