// Package redact turns the input of a tool call into text for people: short, on one line, and without secrets.
// The log and the requests for approval show calls in this form. The guard always judges the whole input.
package redact
