package world

import (
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Document returns a version of the federation document, or nil. Any goroutine may call it.
func (w *World) Document(version int64) *federation.Document {
	w.documentsMu.Lock()
	defer w.documentsMu.Unlock()
	return w.documents[version]
}

// DocumentOf returns the version of the federation document that a certificate names, or the active one if there is no
// such version. Any goroutine may call it.
func (w *World) DocumentOf(note []byte) *federation.Document {
	w.documentsMu.Lock()
	defer w.documentsMu.Unlock()
	if c, err := checkpoint.ParseUnverified(note); err == nil && w.documents[c.Document] != nil {
		return w.documents[c.Document]
	}
	return w.Fed.Document
}

// AddDocument records a version that regions may adopt from now on.
func (w *World) AddDocument(next *federation.Document) {
	w.documentsMu.Lock()
	defer w.documentsMu.Unlock()
	w.documents[next.Version] = next
}

// ActivateDocument records a version as the active one. It does not make any region adopt it.
func (w *World) ActivateDocument(next *federation.Document) {
	w.documentsMu.Lock()
	defer w.documentsMu.Unlock()
	w.documents[next.Version] = next
	w.Fed.Document = next
}
