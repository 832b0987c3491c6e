#include "page.h"

#include <string.h>

// `#embed` is a part of C23. Clang offers it for every version of the language.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char index_html[] = {
#embed "Page/index.html"
};
static const unsigned char style_css[] = {
#embed "Page/style.css"
};
static const unsigned char main_js[] = {
#embed "Page/main.js"
};
static const unsigned char dom_js[] = {
#embed "Page/dom.js"
};
static const unsigned char commands_js[] = {
#embed "Page/commands.js"
};
static const unsigned char feed_js[] = {
#embed "Page/feed.js"
};
static const unsigned char ring_js[] = {
#embed "Page/ring.js"
};
static const unsigned char timeline_js[] = {
#embed "Page/timeline.js"
};
static const unsigned char queues_js[] = {
#embed "Page/queues.js"
};
static const unsigned char pods_js[] = {
#embed "Page/pods.js"
};
static const unsigned char elections_js[] = {
#embed "Page/elections.js"
};
static const unsigned char events_js[] = {
#embed "Page/events.js"
};
static const unsigned char usage_js[] = {
#embed "Page/usage.js"
};
static const unsigned char shards_js[] = {
#embed "Page/shards.js"
};
static const unsigned char podlog_js[] = {
#embed "Page/podlog.js"
};
static const unsigned char timings_js[] = {
#embed "Page/timings.js"
};
static const unsigned char details_js[] = {
#embed "Page/details.js"
};
static const unsigned char workloads_js[] = {
#embed "Page/workloads.js"
};
static const unsigned char logs_js[] = {
#embed "Page/logs.js"
};
static const unsigned char problems_js[] = {
#embed "Page/problems.js"
};
static const unsigned char flows_js[] = {
#embed "Page/flows.js"
};
static const unsigned char traffic_js[] = {
#embed "Page/traffic.js"
};
static const unsigned char peers_js[] = {
#embed "Page/peers.js"
};
static const unsigned char composition_js[] = {
#embed "Page/composition.js"
};
static const unsigned char buried_js[] = {
#embed "Page/buried.js"
};
static const unsigned char passwords_js[] = {
#embed "Page/passwords.js"
};

#define FILE_OF(name, type, bytes) {name, type "; charset=utf-8", bytes, sizeof bytes}

static const struct coterie_page_file files[] = {
    FILE_OF("index.html", "text/html", index_html),
    FILE_OF("style.css", "text/css", style_css),
    FILE_OF("main.js", "text/javascript", main_js),
    FILE_OF("dom.js", "text/javascript", dom_js),
    FILE_OF("commands.js", "text/javascript", commands_js),
    FILE_OF("feed.js", "text/javascript", feed_js),
    FILE_OF("ring.js", "text/javascript", ring_js),
    FILE_OF("timeline.js", "text/javascript", timeline_js),
    FILE_OF("queues.js", "text/javascript", queues_js),
    FILE_OF("pods.js", "text/javascript", pods_js),
    FILE_OF("elections.js", "text/javascript", elections_js),
    FILE_OF("events.js", "text/javascript", events_js),
    FILE_OF("usage.js", "text/javascript", usage_js),
    FILE_OF("shards.js", "text/javascript", shards_js),
    FILE_OF("podlog.js", "text/javascript", podlog_js),
    FILE_OF("timings.js", "text/javascript", timings_js),
    FILE_OF("details.js", "text/javascript", details_js),
    FILE_OF("workloads.js", "text/javascript", workloads_js),
    FILE_OF("logs.js", "text/javascript", logs_js),
    FILE_OF("problems.js", "text/javascript", problems_js),
    FILE_OF("flows.js", "text/javascript", flows_js),
    FILE_OF("traffic.js", "text/javascript", traffic_js),
    FILE_OF("peers.js", "text/javascript", peers_js),
    FILE_OF("composition.js", "text/javascript", composition_js),
    FILE_OF("buried.js", "text/javascript", buried_js),
    FILE_OF("passwords.js", "text/javascript", passwords_js),
};

const struct coterie_page_file *coterie_page_file(const char *name) {
    for (size_t i = 0; i < sizeof files / sizeof *files; i++)
        if (strcmp(files[i].name, name) == 0) return &files[i];
    return NULL;
}
