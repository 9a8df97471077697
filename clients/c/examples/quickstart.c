#include <stdio.h>
#include <ticketing.h>

int main(void)
{
    ticketing_client *client = NULL;
    ticketing_ticket *ticket = NULL;
    ticketing_error error;

    if (ticketing_connect(NULL, NULL, &client, &error) ||
        ticketing_acquire(client, "orders/42", NULL, &ticket, &error)) {
        fprintf(stderr, "%s\n", error.text);
        ticketing_client_free(client);
        return 1;
    }
    printf("I hold %s with token %llu\n", ticketing_ticket_key(ticket),
           (unsigned long long)ticketing_ticket_token(ticket));
    ticketing_status status = ticketing_release(ticket, &error); /* This fails if the lock was lost. */
    if (status != TICKETING_OK)
        fprintf(stderr, "%s\n", error.text);
    ticketing_ticket_free(ticket);
    ticketing_client_free(client);
    return status == TICKETING_OK ? 0 : 1;
}
