// Package memory has the form of the actions that store and forget a memory, and what a client must derive to get one
// approved.
//
// A memory is an accepted memory.store, and its id is the digest of that proof. Its text is beside the ledger, where it
// can be erased. The state machine and its clients share this package. It does no I/O.
package memory

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
)

// The scopes. A person's and a project's belong to the author's owner. A team's belongs to the region.
const (
	Person        = "person"
	ProjectPrefix = "project:"
	TeamPrefix    = "team:"
)

// Limits of a memory.
const (
	TextMax      = 4096 // bytes; the state machine checks code points, and the leader calls [CheckTexts]
	NameBytesMax = 128  // of a project or a team
	SourcesMax   = 16
	VersionsMax  = 64 // a memory and those that it replaced; this bounds the work of forgetting them
)

// storedPerByte is what a voter stores at most for a byte of a memory: the text, a copy, its terms and their index.
const storedPerByte = 16

// StoredBytes returns what the text of a memory counts against its author's quota.
func StoredBytes(text detached.Digest) int64 { return storedPerByte * min(text.BytesMax(), TextMax) }

// CheckTexts refuses a text beside memory.store that has too many bytes. The error is a [*pci.Reject].
func CheckTexts(texts []detached.Text) error {
	for _, beside := range texts {
		if len(beside.Text) > TextMax {
			return pci.Rejectf(pci.RejectSchema,
				"the text has %d bytes, and a memory has at most %d: shorten it, or store several",
				len(beside.Text), TextMax)
		}
	}
	return nil
}

// IsTeam reports whether a scope is a team's.
func IsTeam(scope string) bool { return strings.HasPrefix(scope, TeamPrefix) }

// CheckScope checks the form of a scope.
func CheckScope(scope string) error {
	kind, name, _ := strings.Cut(scope, ":")
	named := name != "" && len(name) <= NameBytesMax && strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-") == ""
	if scope == Person || named && (kind+":" == ProjectPrefix || kind+":" == TeamPrefix) {
		return nil
	}
	return fmt.Errorf("the scope %.40q must be person, project:ID or team:NAME, with 1 to %d letters, digits, '.', '_' and '-' of ASCII after the colon", scope, NameBytesMax)
}

// Effects returns the effects of storing a memory in a scope. The constitution's rules judge them, and an approval
// names them.
func Effects(scope string) []effect.Effect {
	where := effect.InProject
	if scope == Person {
		where = effect.InHome
	} else if IsTeam(scope) {
		where = effect.Remote
	}
	return []effect.Effect{{Does: effect.Write, What: effect.Memory, Where: where}}
}

// Store is payload.data of memory.store, without the region and the approval. Ids and digests have 64 hexadecimal
// digits.
type Store struct {
	Scope    string
	Text     [sha256.Size]byte // see [detached.Text.Sum]
	Replaces string            // id of a memory, or ""
	Sources  []string          // digests of proofs; the region does not look them up
	Until    int64             // when it expires, in Unix milliseconds; 0 for never
}

// Call returns the id that a person approves, and that data.approval then names. It covers every field.
// So the approved proof must have the same text with the same salt as the one that waited.
func (s *Store) Call() string {
	return fmt.Sprintf("%x",
		sha256.Sum256(fmt.Appendf(nil, "bizra-memory-v1\n%s\n%x\n%s\n%s\n%d\n",
			s.Scope, s.Text, s.Replaces, strings.Join(s.Sources, ","), s.Until)))
}

// ReadStore reads the members of a [Store]. It reports faults to the object.
func ReadStore(o *pci.Object) Store {
	s := Store{Scope: o.Text("scope", len(ProjectPrefix)+NameBytesMax), Until: o.OptionalInt("until", 0)}
	if err := CheckScope(s.Scope); err != nil {
		o.Fault("data.scope: %v", err)
	}

	text, _ := o.Any("text")
	d, ok := detached.ParseDigest(text)
	s.Text = d.SHA256
	if !ok {
		o.Fault("data.text must be the digest of a text beside the proof, because a text in the ledger could never be erased")
	} else if d.Length > TextMax {
		o.Fault("data.text has %d characters, and a memory has at most %d: shorten it, or store several", d.Length, TextMax)
	}

	if o.Has("replaces") {
		s.Replaces = ReadID(o, "replaces")
	}
	if o.Has("sources") {
		s.Sources = o.Texts("sources", SourcesMax, 64)
	}

	for i, source := range s.Sources {
		if !isDigest(source) || slices.Contains(s.Sources[:i], source) {
			o.Fault("data.sources must hold distinct digests of proofs, 64 lower-case hexadecimal digits each")
		}
	}

	if o.Has("until") && s.Until <= 0 {
		o.Fault("data.until must be a time in Unix milliseconds")
	}
	return s
}

// ReadID reads a member that has the id of a memory. It reports faults to the object.
func ReadID(o *pci.Object, name string) string {
	id := o.Text(name, 64)
	if !isDigest(id) {
		o.Fault("data.%s must be the id of a memory, 64 lower-case hexadecimal digits", name)
	}
	return id
}

func isDigest(text string) bool { return pci.DecodeHex(make([]byte, sha256.Size), text) }
