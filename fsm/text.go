package fsm

import (
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// readReason reads data.reason, which is a text or the digest of one ([detached.Digest]). It returns the text, or the
// digest in text form. The text is empty if the field is missing.
func readReason(o *pci.Object) string {
	const name = "reason"
	if v, _ := o.Any(name); v.Kind() == pci.ObjectKind {
		d, ok := detached.ParseDigest(v)
		if !ok {
			o.Fault("data.%s must be a text, or the digest of one with the fields sha256, length and entropy", name)
		}
		return d.String()
	}
	return o.OptionalText(name, session.ReasonBytesMax)
}

// isText reports whether a value is a text of at most bytesMax bytes, or the digest of one.
func isText(v pci.Value, bytesMax int) bool {
	if _, isDigest := detached.ParseDigest(v); isDigest {
		return true
	}
	return v.Kind() == pci.StringKind && len(v.String()) <= bytesMax
}
