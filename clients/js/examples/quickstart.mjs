import { connect } from "ticketing-client";

const client = await connect();
try {
  await client.withTicket("orders/42", async (ticket) => {
    console.log(`I hold ${ticket.key} with token ${ticket.token}`);
  });
} finally {
  await client.close();
}
