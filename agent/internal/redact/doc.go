// Package redact formats tool call input as a short, single-line summary with secrets removed, for logs and approval
// requests. It also strips the text of memories, which must remain erasable. The guard always evaluates the unredacted
// input.
package redact
