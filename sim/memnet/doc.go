// Package memnet is a libp2p network in memory. A [Host] implements host.Host, with connections, streams, deadlines,
// flow control and events. It works in real time and in the virtual time of a testing/synctest bubble.
//
// Like TCP and QUIC, streams are reliable and ordered. Links can be cut ([Network.Partition]) and writes delayed,
// duplicated or swapped ([Network.Impair]). Arrival times are rounded up to the millisecond.
//
// The network is made for ten thousand hosts in one process: links need no goroutines, and everything that arrives at
// the same time shares a timer. There is no encryption, bandwidth limit, congestion or protocol negotiation, and a
// resource manager only after [Host.Limit].
//
// Hosts, connections and streams have only the methods that bizra and GossipSub call. They embed a nil interface for
// the others, so a call of one of those panics.
package memnet
