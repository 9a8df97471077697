/*
 * Feeds libFuzzer input to the core as if it came from a server. Checks that no input causes an
 * invalid memory access or makes a call complete twice.
 */
#include "../src/wire/bytes.h"
#include "check.h"
#include "rig.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Answers an inspect with the input as its list of holders, which the fuzzer would rarely frame. */
static void answer_inspect(struct rig *rig, uint64_t id, const uint8_t *data, size_t size)
{
    constexpr int FIXED_BYTES = 20;
    uint8_t frame[TK_REPLY_BYTES_MAX] = {TICKETING_REPLY_HOLDERS};
    const size_t room = sizeof frame - TICKETING_HEADER_BYTES - FIXED_BYTES;
    size = size < room ? size : room;
    tk_put(tk_put(frame + 1, FIXED_BYTES + size, 2), id, 8);
    tk_put_bytes(frame + TICKETING_HEADER_BYTES + FIXED_BYTES, data, size);
    rig_receive(rig, frame, TICKETING_HEADER_BYTES + FIXED_BYTES + size);
}

static void check_inspection(const ticketing_inspection *found)
{
    CHECK(found->listed <= TICKETING_LISTED_MAX);
    for (const ticketing_holder *holder = found->holders; holder < found->holders + found->listed; holder++) {
        CHECK(holder->shared == (holder->limit == 0) && strlen(holder->label) < sizeof holder->label);
        CHECK(strncmp(holder->label, holder->name, strlen(holder->name)) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct rig rig;
    struct tk_call *calls[6];
    rig_begin(&rig);
    if (size > 0 && (data[0] & 8))
        rig.role = TICKETING_ROLE_LEADER;
    if (size > 0 && (data[0] & 1)) /* Half of the inputs begin after the handshake. */
        rig_welcome(&rig, 1);
    for (int i = 0; i < 4; i++)
        calls[i] = rig_acquire(&rig, i % 2 ? "a" : "b", 1000 + i, i == 3 ? 0 : TICKETING_FOREVER, i % 2);
    calls[4] = rig_acquire_limited(&rig, "a", 3);
    calls[5] = rig_inspect(&rig, "a");
    while (rig_sent(&rig))
        continue;
    if (size > 0 && (data[0] & 7) == 7)
        answer_inspect(&rig, 6, data + 1, size - 1);
    for (size_t at = 1; at < size;) {
        size_t piece = data[at] % 64 + 1u, left = size - at - 1;
        piece = piece < left ? piece : left;
        uint8_t *copy = tk_allocate(piece + 1);
        memcpy(copy, data + at + 1, piece);
        tk_core_receive(rig.core, &rig.core->link, copy, piece, rig.now_ns);
        free(copy);
        rig_advance(&rig, data[at] >> 6 ? 300 : 0);
        while (rig_sent(&rig))
            continue;
        at += piece + 1;
    }
    if (calls[5]->inspection)
        check_inspection(calls[5]->inspection);
    for (int i = 0; i < 6; i++) {
        tk_core_cancel(rig.core, calls[i], rig.now_ns);
        rig_free(calls[i]);
    }
    rig_end(&rig);
    return 0;
}
