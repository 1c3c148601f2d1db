// Package redact turns the input of a tool call into text for people: short, on one line, and without secrets.
// The log and the requests for approval show calls in this form. It also removes the words of memories, which must
// stay erasable. The guard always evaluates the whole input.
package redact
