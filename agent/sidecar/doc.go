// Package sidecar governs an agent from a child process, such as `bizra guard` and `bizra mcp`.
//
// [Open] returns the [Sidecar] of the process. It uses the bizra home directory if it exists. Otherwise it joins a
// region with $BIZRA_INVITATION, as in a container. With neither, it denies every call and explains how to proceed,
// unless the program requested local mode. If no service submits the outbox, this process does. In a container, a call
// that may change something runs only after the region has committed it.
//
// [Run] is the integration for SDKs, which exchange JSON lines with the child; see docs/spec/guard-protocol.md.
// Requests run concurrently, and wait only for the earlier requests that they depend on. A request that cannot be read
// is denied, and the stream continues. When the input ends, every call that was started is recorded.
//
// The package makes no decisions itself and holds no approver or operator keys.
package sidecar
