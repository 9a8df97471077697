/** A program written against commit e37a5199. It must keep working, so don't change it. */

import assert from "node:assert/strict";
import { connect } from "ticketing-client";

const holder = await connect();
await using next = await connect();
await holder.acquire("e37a5199/job");
assert.equal(await next.tryAcquire("e37a5199/job"), null);
await holder.close();
assert.ok(await next.tryAcquire("e37a5199/job"));
