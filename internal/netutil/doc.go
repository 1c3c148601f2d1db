// Package netutil provides connection helpers shared by the node and agent servers.
//
// [ConnLimit] caps an HTTP server's open connections. [RemoteName] maps a network address to a sender, so all limits
// identify senders consistently. [WithSocketPath] handles Unix socket paths that exceed the system's length limit. The
// package does not listen or dial.
package netutil
