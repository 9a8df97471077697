#include "core.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

void tk_sanitise(char *text)
{
    for (; *text; text++)
        if (*text < 0x20 || *text > 0x7E)
            *text = '?';
}

ticketing_error tk_error(ticketing_status status, const char *format, ...)
{
    ticketing_error error = {.status = status};
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(error.text, sizeof error.text, format, arguments);
    va_end(arguments);
    return error;
}

void tk_call_init(struct tk_call *call) { tk_list_init(&call->node); }

void tk_call_complete(struct tk_core *core, struct tk_call *call, struct tk_ticket *ticket,
                      const ticketing_error *error)
{
    if (call == nullptr || call->is_done)
        return;
    call->is_done = true;
    call->request = nullptr;
    if (error)
        call->error = *error;
    if (ticket)
        call->ticket = tk_ticket_ref(ticket);
    tk_list_remove(&call->node);
    tk_list_append(&core->done, &call->node);
}

void tk_calls_complete(struct tk_core *core, struct tk_list *calls, const ticketing_error *error)
{
    while (!tk_list_is_empty(calls))
        tk_call_complete(core, TK_CONTAINER(calls->next, struct tk_call, node), nullptr, error);
}

static void add_log_line(struct tk_core *core, ticketing_log_level level, const char *text)
{
    struct tk_notice *notice = tk_allocate(sizeof *notice);
    notice->level = level;
    notice->text = tk_copy_text(text);
    tk_list_append(&core->notices, &notice->node);
}

void tk_log(struct tk_core *core, ticketing_log_level level, const char *format, ...)
{
    char text[1200];
    va_list arguments;
    if (!core->settings->logged)
        return;
    va_start(arguments, format);
    vsnprintf(text, sizeof text, format, arguments);
    va_end(arguments);
    add_log_line(core, level, text);
}

void tk_warn_always(struct tk_core *core, const char *text) { add_log_line(core, TICKETING_LOG_WARNING, text); }

void tk_notify(struct tk_core *core, ticketing_event event, struct tk_keys *keys)
{
    if (!core->settings->observed)
        return;
    struct tk_notice *notice = tk_allocate(sizeof *notice);
    notice->is_event = true;
    notice->event = event;
    notice->event.text = notice->text = tk_copy_text(event.text);
    notice->event.address = notice->address = tk_copy_text(event.address);
    if (keys) {
        notice->keys = tk_keys_ref(keys);
        notice->event.keys = keys->shown;
        notice->event.key_count = keys->count;
    }
    tk_list_append(&core->notices, &notice->node);
}

void tk_notice_free(struct tk_notice *notice)
{
    tk_keys_unref(notice->keys);
    free(notice->text);
    free(notice->address);
    free(notice);
}
