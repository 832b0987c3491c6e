// The names that a column of a sample sheet must not have. A sample sheet is a table with one row for each shard, and
// each column becomes an environment variable. A sheet is often somebody else's data, so it must not set variables that
// choose the code that runs. Variables that the shell would overwrite are refused too.

enum ReservedVariables {
    private static let names: Set<String> = [
        // Shells.
        "PATH", "HOME", "IFS", "ENV", "SHELL", "SHELLOPTS", "CDPATH", "FPATH", "GLOBIGNORE", "EXECIGNORE", "ZDOTDIR",
        "PS0", "PS1", "PS2", "PS3", "PS4", "PROMPT_COMMAND", "POSIXLY_CORRECT", "BASH", "BASHOPTS", "BASHPID", "PWD",
        "OLDPWD", "UID", "EUID", "PPID", "GROUPS", "RANDOM", "SRANDOM", "SECONDS", "LINENO", "OPTIND", "OPTARG",
        "OPTERR", "SHLVL", "HISTCMD", "EPOCHSECONDS", "EPOCHREALTIME", "PIPESTATUS", "FUNCNAME", "DIRSTACK", "_",
        // The C library, and common tools.
        "TMPDIR", "LANG", "LANGUAGE", "LOCPATH", "NLSPATH", "GCONV_PATH", "GLIBC_TUNABLES", "HOSTALIASES",
        "RES_OPTIONS", "PAGER", "EDITOR", "VISUAL", "MAKEFLAGS", "MAKEFILES", "TAR_OPTIONS", "AWKPATH", "AWKLIBPATH",
        "OPENSSL_CONF", "CURL_HOME", "WGETRC",
        // Interpreters.
        "PERLLIB", "RUBYLIB", "RUBYOPT", "NODE_OPTIONS", "NODE_PATH", "CLASSPATH", "JAVA_HOME", "JAVA_TOOL_OPTIONS",
        "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS", "R_HOME", "JULIA_LOAD_PATH", "LUA_INIT", "LUA_PATH", "LUA_CPATH",
        // Which devices a shard sees.
        "CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES",
    ]
    private static let prefixes: [String] = [
        "COTERIE_", "LD_", "BASH_", "LC_", "MALLOC_", "PYTHON", "PERL5", "R_PROFILE", "R_ENVIRON", "R_LIBS", "GIT_",
        "SSL_CERT_", "XDG_",
    ]
    /// The proxy variables, which programs read in both lower and upper case.
    private static let proxies: Set<String> = ["http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy"]

    static func contains(_ name: String) -> Bool {
        names.contains(name) || prefixes.contains(where: name.hasPrefix) || proxies.contains(name.lowercased())
    }
}
