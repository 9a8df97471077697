#include "core.h"

static bool is_own(const struct tk_service *service, const uint8_t *fingerprint)
{
    return service->is_known && memcmp(service->fingerprint, fingerprint, sizeof service->fingerprint) == 0;
}

static void begin_round(struct tk_service *service)
{
    service->met_other = service->met_own = service->met_own_leader = service->has_guessed = false;
}

bool tk_service_admits(struct tk_service *service, const uint8_t *fingerprint, uint8_t role, int64_t now_ns)
{
    if (!service->is_known)
        return true;
    if (!is_own(service, fingerprint)) {
        service->met_other = true;
        return service->may_move;
    }
    service->met_own = true;
    if (role != TICKETING_ROLE_UNKNOWN)
        tk_service_has_leader(service, fingerprint);
    else
        service->leaderless_ns = tk_earlier(service->leaderless_ns, now_ns);
    return true;
}

void tk_service_has_leader(struct tk_service *service, const uint8_t *fingerprint)
{
    if (!is_own(service, fingerprint))
        return;
    service->met_own_leader = true;
    service->may_move = false;
    service->leaderless_ns = TK_NEVER;
}

bool tk_service_on_round_failed(struct tk_service *service, int64_t now_ns)
{
    bool has_waited = service->leaderless_ns <= now_ns - TICKETING_CLIENT_MOVE_WAIT_MS * TK_NS_PER_MS;
    bool could_move = service->may_move;
    bool is_gone = !service->met_own_leader && (has_waited || !service->met_own);
    service->may_move = service->met_other && is_gone && !service->has_guessed;
    begin_round(service);
    return service->may_move && !could_move;
}

void tk_service_on_connected(struct tk_core *core)
{
    struct tk_link *link = &core->link;
    struct tk_service *service = &link->service;
    if (service->is_known && !is_own(service, link->welcome.fingerprint))
        tk_log(core, TICKETING_LOG_WARNING,
               "%s belongs to another service than the one that served this client before; unless that one was"
               " restored, recovered or grown, a key can now have two holders, so check the URL",
               tk_format_endpoint(&link->endpoint).text);
    memcpy(service->fingerprint, link->welcome.fingerprint, sizeof service->fingerprint);
    service->is_known = true;
    service->may_move = false;
    service->leaderless_ns = TK_NEVER;
    service->earlier_token = service->highest_token;
    begin_round(service);
}

void tk_service_on_granted(struct tk_core *core, uint64_t token, unsigned send_count)
{
    struct tk_service *service = &core->link.service;
    if (token > service->highest_token) {
        service->highest_token = token;
    } else if (token < service->earlier_token && send_count == 1) {
        tk_log(core, TICKETING_LOG_WARNING,
               "token %llu is lower than token %llu from an earlier connection, so fencing will reject it; check"
               " whether the URL leads to two services, or the server has lost its data",
               (unsigned long long)token, (unsigned long long)service->earlier_token);
        service->highest_token = token;
        service->earlier_token = 0;
    }
}
