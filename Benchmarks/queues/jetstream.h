// NATS JetStream for bsload (-j). The stream and its pull consumer are both named after the tube, and must exist.
// A put is a publish, a reserve is a pull and a delete is an ack; the server confirms each publish and each ack.
// Replies may overtake each other, so their subjects say what they answer, and latencies are approximate.
static const char *js_ack_subject;                   // of the message that is being handled

static void js_send(conn *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
static void js_send(conn *c, const char *format, ...) {
    char b[1024]; va_list arguments; va_start(arguments, format);
    int n = vsnprintf(b, sizeof b, format, arguments); va_end(arguments);
    if (n < 0 || n >= (int)sizeof b) { errno = ENAMETOOLONG; die("a subject"); }
    out_add(c, b, (size_t)n);
}
static int js_number(const conn *c) { return (int)(c - conns); }

static void js_open(conn *c) {
    js_send(c, "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nSUB in.%x.%d.> 1\r\nPING\r\n", run_id, js_number(c));
}
static void js_put_header(conn *c, uint64_t seq) {
    js_send(c, "PUB %s in.%x.%d.put.%llu %d\r\n", tube, run_id, js_number(c), (unsigned long long)seq, size);
}
static void js_ack(conn *c, uint64_t seq) {
    js_send(c, "PUB %s in.%x.%d.ack.%llu 4\r\n+ACK\r\n", js_ack_subject, run_id, js_number(c), (unsigned long long)seq);
}
// All reserves of one write become one pull, as in NATS' own clients.
static void js_pull(conn *c) {
    if (!c->pulls) return;
    char request[32]; int n = snprintf(request, sizeof request, "{\"batch\":%d}", c->pulls);
    js_send(c, "PUB $JS.API.CONSUMER.MSG.NEXT.%s.%s in.%x.%d.job %d\r\n%s\r\n", tube, tube, run_id, js_number(c), n, request);
    c->pulls = 0;
}

static void js_answer(conn *c, enum op op, uint64_t seq, const char *line, const char *body, size_t n, uint64_t now) {
    pending *first = &c->q[c->qhead & c->qmask];
    first->op = (uint8_t)op; first->arg = seq < MAXJOBS ? seq : MAXJOBS - 1;
    on_reply(c, line, body, n, now);
}
// The size of the body that follows the line; -1 if there is none.
static long js_body_size(const char *line) { return strncmp(line, "MSG ", 4) ? -1 : atol(strrchr(line, ' ') + 1); }

static void js_line(conn *c, char *line, const char *body, size_t n, uint64_t now) {
    if (!strcmp(line, "PING")) { js_send(c, "PONG\r\n"); return; }
    if (!strcmp(line, "PONG")) { js_answer(c, OP_SETUP, 0, "USING ", NULL, 0, now); return; }
    if (!body) { n_error += line[0] == '-'; return; }
    char *word[5], *rest; int count = 0;             // MSG subject sid [reply] size
    for (char *w = strtok_r(line, " ", &rest); w && count < 5; w = strtok_r(NULL, " ", &rest)) word[count++] = w;
    const char *kind;
    if (count == 5) {
        js_ack_subject = word[3];
        js_answer(c, OP_RESERVE, 0, "RESERVED 0", body, n, now);
    } else if (count == 4 && (kind = strstr(word[1], ".put."))) {
        js_answer(c, OP_PUT, strtoull(kind + 5, NULL, 10), memmem(body, n, "\"error\"", 7) ? "REFUSED" : "INSERTED 0", NULL, 0, now);
    } else if (count == 4 && (kind = strstr(word[1], ".ack."))) {
        js_answer(c, OP_DELETE, strtoull(kind + 5, NULL, 10), "DELETED", NULL, 0, now);
    } else n_error++;
}
