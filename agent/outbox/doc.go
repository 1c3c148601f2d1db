// Package outbox signs the records of calls, and submits them to a region.
//
// [Outbox.Add] adds a record within a transaction of the store. [Outbox.Serve] submits the records in a service, and
// [Outbox.SubmitNow] and [Outbox.Flush] do so without one. Each record enters the ledger exactly once, even if
// processes are killed or responses are lost. The calls of a session keep their order, except that later ones can
// overtake a denial.
//
// Records are never dropped: a rejected record is replaced with a small placeholder, its stand-in.
// [Outbox.CheckAdmitted] reports when the region rejects all of an agent's records, for example after revocation. The
// package does not evaluate calls.
//
// An item is a record in the outbox, and its step is the session transition that gets signed. A turn is a period of an
// agent's work, whose calls share a session in the ledger. A pause delays the items of one agent, or of all agents if
// its agent is "". An admission is the region's last response about an agent's registration. A prompt approval is given
// at the agent's own prompt, and the region accepts it only from an attended agent.
//
// Most tests of this package need a region, and are in agent/integration.
package outbox
