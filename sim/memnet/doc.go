// Package memnet implements an in-memory libp2p network. A [Host] implements host.Host, including connections, streams,
// deadlines, flow control and events. It works both in real time and in the virtual time of a testing/synctest bubble.
//
// As in TCP and QUIC, streams are reliable and ordered. Links can be cut ([Network.Partition]), and writes can be
// delayed, duplicated or reordered ([Network.Impair]). A host can lose power ([Host.PowerOff]). Arrival times are
// rounded up to the next millisecond.
//
// The network is designed for 10,000 hosts in one process: links require no goroutines, and simultaneous deliveries
// share a timer. It does not model encryption, bandwidth limits, congestion or protocol negotiation. The resource
// manager is disabled until [Host.Limit] is called.
//
// Hosts, connections and streams implement only the methods that bizra and GossipSub use. The remaining methods come
// from an embedded nil interface and panic if called.
package memnet
