package fsm

import (
	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// freeText reads a field that is a text or the digest of one ([detached.Digest]). It returns the text, or the digest
// in text form. The text is empty if the field is missing.
func freeText(o *pci.Object, name string) string {
	if v, _ := o.Any(name); v.Kind() == pci.ObjectKind {
		d, ok := detached.ParseDigest(v)
		if !ok {
			o.Fault("data.%s must be a text, or the digest of one with the fields sha256, length and entropy", name)
		}
		return d.String()
	}
	return o.OptionalText(name, session.ReasonBytesMax)
}

// hasText reports whether a value is a text that is not empty, or the digest of one. ok is false for other values.
func hasText(v pci.Value, bytesMax int) (has, ok bool) {
	if _, isDigest := detached.ParseDigest(v); isDigest {
		return true, true
	}
	return v.String() != "", v.Kind() == pci.StringKind && len(v.String()) <= bytesMax
}

// measureInput returns the length and the entropy of data.input. A digest of an input has both.
func (w *work) measureInput() (budget.Text, error) {
	if d, ok := detached.ParseDigest(w.input); ok {
		return budget.Text{Length: int(d.Length), Entropy: d.Entropy}, nil
	}
	if !w.operation.HasInput {
		return budget.Measure("")
	}
	return budget.Measure(w.input.Canonical())
}
