// Package outbox signs the records of calls, and submits them to a region.
//
// [Outbox.Add] adds a record within a transaction of the store. [Outbox.Serve] submits the records in a service, and
// [Outbox.SubmitNow] and [Outbox.Flush] do so without one. Each record is submitted exactly once, even if processes are
// killed or answers are lost. The calls of a session keep their order, except that later ones can overtake a denial.
//
// No record is dropped. If the region refuses one, a small stand-in takes its place. If the region takes nothing of an
// agent, for example because it is revoked, [Outbox.CheckAdmitted] says so. The package evaluates no call.
package outbox
