/* The frames waiting to be written to the current connection. */
#include "core.h"

/* Queues all pending requests, in id order, to be sent on the new connection. */
void tk_resend_pending(struct tk_core *core, int64_t now_ns)
{
    core->unsent = core->pending.next;
    for (struct tk_list *node = core->unsent; node != &core->pending; node = node->next)
        TK_CONTAINER(node, struct tk_request, node)->queued_ns = now_ns;
}

bool tk_core_has_output(const struct tk_core *core)
{
    return core->link.output_size > 0 || (tk_is_ready(core) && core->unsent != &core->pending);
}

static size_t write_request(struct tk_core *core, struct tk_request *request, uint8_t *frame)
{
    const struct tk_request_fields fields = {
        .op = request->op,
        .id = request->entry.key,
        .token = request->token,
        .acquire_id = request->acquire_id,
        .wait_ms = request->wait_ms,
        .lease_ms = request->lease_ms,
        .keys = request->keys ? request->keys->sent : nullptr,
        .key_count = request->keys ? request->keys->count : 0,
        .limit = request->limit,
    };
    request->send_count++;
    request->sent_serial = core->link.serial;
    return tk_request_frame(&fields, frame);
}

size_t tk_core_output(struct tk_core *core, struct tk_link *link, uint8_t *buffer, size_t room, int64_t now_ns)
{
    size_t own_size = link->output_size, size = own_size;
    memcpy(buffer, link->output, size);
    link->output_size = 0;
    while (link->state == TK_LINK_READY && core->unsent != &core->pending && room - size >= TK_REQUEST_BYTES_MAX) {
        struct tk_request *request = TK_CONTAINER(core->unsent, struct tk_request, node);
        core->unsent = core->unsent->next;
        if (!request->is_settled || tk_is_cleanup(request))
            size += write_request(core, request, buffer + size);
    }
    if (size > own_size && tk_silence_on_write(&link->silence, now_ns))
        tk_link_set_silence_alarm(link);
    return size;
}
