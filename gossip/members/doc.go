// Package members tracks which nodes of a federation are alive. It is informational only; consensus does not depend on
// it.
//
// Every node sends signed heartbeats to the voters of its region. A voter considers a node suspect after three missing
// heartbeats, and gone after twelve or when the node announces that it is leaving. The region's leader publishes two
// summaries: a digest for the voters of other regions, and a roster for its region's own nodes, which also covers the
// other regions.
//
// Traffic stays bounded: heartbeats and digests are sent less often in large regions and federations, and only voters
// receive them.
//
// A heartbeat is accepted only if its sender belongs to the region, its sequence number is higher than the last one,
// and its time is within two minutes of the receiver's clock, so replayed heartbeats have no effect. Digests and
// rosters are as reliable as the voter that signed them.
package members
