// Package outbox signs the records of calls, and submits them to a region.
//
// [Outbox.Add] adds a record within a transaction of the store. [Outbox.Serve] submits the records in a service, and
// [Outbox.SubmitNow] and [Outbox.Flush] do so without one. Each record is submitted exactly once, even if processes are
// killed or responses are lost. The calls of a session keep their order, except that later ones can overtake a denial.
//
// Records are never dropped: a rejected record is replaced with a small placeholder. [Outbox.CheckAdmitted] reports
// when the region rejects all of an agent's records, for example after revocation. The package does not evaluate calls.
//
// Most tests of this package need a region, and are in agent/integration.
package outbox
