// libmicrohttpd, and wrappers for its variadic functions, which Swift cannot call.
#if !__has_include(<microhttpd.h>)
#error "libmicrohttpd is missing. Run: scripts/install-packages build"
#endif

#include <microhttpd.h>

// Constants with fixed names, because the names that Swift gives the library's enumerators depend on the version.
static const enum MHD_Result coterie_http_yes = MHD_YES;
static const enum MHD_Result coterie_http_no = MHD_NO;
static const enum MHD_ValueKind coterie_http_header = MHD_HEADER_KIND;
static const enum MHD_ResponseMemoryMode coterie_http_copy = MHD_RESPMEM_MUST_COPY;
static const enum MHD_ConnectionNotificationCode coterie_http_closed = MHD_CONNECTION_NOTIFY_CLOSED;

typedef void *(*coterie_http_target_callback)(void *context, const char *target, struct MHD_Connection *connection);

// A server without threads and without a listener of its own. Every callback gets `context`.
static inline struct MHD_Daemon *coterie_http_start(
    void *context, MHD_AccessHandlerCallback on_request, coterie_http_target_callback on_target,
    MHD_RequestCompletedCallback on_completed, MHD_NotifyConnectionCallback on_connection, unsigned connections,
    size_t connection_bytes, unsigned idle_seconds) {
    return MHD_start_daemon(
        MHD_USE_EPOLL | MHD_USE_NO_LISTEN_SOCKET | MHD_ALLOW_SUSPEND_RESUME, 0, NULL, NULL, on_request, context,
        MHD_OPTION_URI_LOG_CALLBACK, on_target, context, MHD_OPTION_NOTIFY_COMPLETED, on_completed, context,
        MHD_OPTION_NOTIFY_CONNECTION, on_connection, context, MHD_OPTION_CONNECTION_LIMIT, connections,
        MHD_OPTION_CONNECTION_MEMORY_LIMIT, connection_bytes, MHD_OPTION_CONNECTION_TIMEOUT, idle_seconds,
        MHD_OPTION_END);
}

static inline void coterie_http_without_chunks(struct MHD_Response *response) {
    MHD_set_response_options(response, MHD_RF_HTTP_VERSION_1_0_ONLY, MHD_RO_END);
}

static inline int coterie_http_poll_descriptor(struct MHD_Daemon *daemon) {
    return MHD_get_daemon_info(daemon, MHD_DAEMON_INFO_EPOLL_FD)->epoll_fd;
}

static inline int coterie_http_descriptor(struct MHD_Connection *connection) {
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
}
