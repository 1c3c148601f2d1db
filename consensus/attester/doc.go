// Package attester runs the state machine of package attest on a voter, and caches the resulting certificates on every
// node. Its only durable state is a few certificates, and it can be stopped at any time.
//
// A [Driver] passes events to the machine and carries out its outputs. One goroutine owns the machine. The methods that
// report events can be called from any goroutine and never block: they put the event into an inbox. The inbox coalesces
// superseded events and drops events when its queues are full.
//
// Proposals, exchanges and gossip messages are sent by a limited number of goroutines. Beyond the limit they are
// dropped, and the machine retries them. Gossip messages also wait for their topic's rate limit. An exchange, on
// /bizra/attest/1.0.0, goes to the voter that last responded as its region's leader. A follower names the leader, and
// after a failure the next voter gets the request.
//
// A [CertificateCache] keeps the latest certificate of each region in memory. Certificates normally arrive by gossip:
// see [CertificateCache.Handle] and [Publish]. Gossip may lose them, so a [CertificateFetcher] also polls another node
// of the region. Callers add only certificates that they have verified. After a restart, the region's own certificates
// come from the state, and the others are loaded with [CertificateCache.Load] or fetched again.
//
// A [LossDetector] keeps a voter from accepting proofs or signing if its region has lost attested entries.
package attester
