// Package netutil has the connection handling that the node's and the agent's servers share.
//
// [ConnLimit] limits the open connections of an HTTP server. [RemoteName] names the sender behind a network address, so
// that all limits agree on who counts as one sender. [WithSocketPath] reaches a Unix socket whose path is longer than
// the system allows. The package neither listens nor dials by itself.
package netutil
