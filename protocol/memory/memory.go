// Package memory defines the payloads that store and forget an agent's memory.
//
// A memory is an accepted memory.store proof, whose payload is a [Store]. Its ID is the digest of that proof, and its
// text is an attachment, so it can be erased. [Effects] and [Store.Call] derive what a client needs to get a memory
// approved.
//
// The state machine and its clients share this package. It does no I/O, and does not search memories.
package memory

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// Memory scopes. Person and project scopes belong to the author's owner. Team scopes belong to the region.
const (
	Person        = "person"
	ProjectPrefix = "project:"
	TeamPrefix    = "team:"
)

// Memory limits.
const (
	TextMax      = 4096 // bytes; the state machine checks code points, and the leader calls [CheckAttachments]
	NameBytesMax = 128  // length of a project or team name
	SourcesMax   = 16
	VersionsMax  = 64 // a memory plus the versions it replaced; bounds the cost of forgetting them
)

// untilMillisMax is the end of the year 9999. RFC 3339 cannot represent a later time, so one such memory would make a
// whole list unreadable for clients.
const untilMillisMax = 253_402_300_799_999

// storageAmplification is the maximum number of bytes that a voter stores per byte of a memory: the text, a copy, its
// search terms and their index.
const storageAmplification = 16

// StoredBytes returns the number of bytes that the text of a memory, an agent's note, counts against its author's
// quota. That is a multiple of its size, because a voter also stores a copy, its search terms and their index.
func StoredBytes(digest attachment.Digest) int64 {
	return storageAmplification * min(digest.BytesMax(), TextMax)
}

// CheckAttachments returns a [*pci.Reject] if a text that was sent with memory.store is too large for a memory. The
// leader calls it, because the state machine sees only the text's length in code points.
func CheckAttachments(attachments []attachment.Attachment) error {
	for _, a := range attachments {
		if len(a.Text) > TextMax {
			return pci.Rejectf(pci.RejectSchema,
				"the text is %d bytes, which exceeds the memory limit of %d: shorten it, "+
					"or split it into several memories",
				len(a.Text), TextMax)
		}
	}
	return nil
}

// IsTeam reports whether scope is a team scope.
func IsTeam(scope string) bool { return strings.HasPrefix(scope, TeamPrefix) }

// CheckScope returns an error if scope, which says who shares an agent's memory, is not "person", "project:ID" or
// "team:NAME".
func CheckScope(scope string) error {
	kind, name, _ := strings.Cut(scope, ":")
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-"
	validName := name != "" && len(name) <= NameBytesMax && strings.Trim(name, alphabet) == ""
	takesName := kind+":" == ProjectPrefix || kind+":" == TeamPrefix
	if scope == Person || (takesName && validName) {
		return nil
	}
	return fmt.Errorf("invalid scope %.40q: must be person, project:ID or team:NAME, with 1 to %d ASCII letters, "+
		"digits, '.', '_' or '-' after the colon", scope, NameBytesMax)
}

// Effects describes storing a memory, an agent's note, in the vocabulary that the constitution's rules match. The place
// stands for the memory's scope: home for a person, remote for a team, and otherwise the project. An approval lists
// these effects.
func Effects(scope string) []effect.Effect {
	where := effect.InProject
	if scope == Person {
		where = effect.InHome
	} else if IsTeam(scope) {
		where = effect.Remote
	}
	return []effect.Effect{{Does: effect.Write, What: effect.Memory, Where: where}}
}

// Store is the payload.data of memory.store, excluding the region and the approval. IDs and digests are 64 hexadecimal
// digits.
type Store struct {
	Scope    string
	Text     [sha256.Size]byte // see [attachment.Attachment.Sum]
	Replaces string            // ID of the memory to replace, or ""
	Sources  []string          // digests of proofs; the region does not look them up
	Until    int64             // when it expires, in Unix milliseconds; 0 for never
}

// Call returns the ID under which storing this memory is approved, like a tool call. The approver signs it, and the
// proof then references it in data.approval. The ID covers every field, so the approved proof must use the same text
// and salt as the proof that was pending.
func (s *Store) Call() string {
	fields := fmt.Appendf(nil, "bizra-memory-v1\n%s\n%x\n%s\n%s\n%d\n",
		s.Scope, s.Text, s.Replaces, strings.Join(s.Sources, ","), s.Until)
	return fmt.Sprintf("%x", sha256.Sum256(fields))
}

// ReadStore reads the payload of memory.store, which saves an agent's note: its scope, the digest of its text, the
// memory that it replaces, the proofs that it came from, and its expiry. Errors are recorded in data.
func ReadStore(data *pci.Object) Store {
	store := Store{Scope: data.Text("scope", len(ProjectPrefix)+NameBytesMax), Until: data.OptionalInt("until", 0)}
	if err := CheckScope(store.Scope); err != nil {
		data.Failf("data.scope: %v", err)
	}

	text, _ := data.Any("text")
	d, ok := attachment.ParseDigest(text)
	store.Text = d.SHA256
	if !ok {
		data.Failf("data.text must be an attachment digest, because text stored in the ledger can never be erased")
	} else if d.Length > TextMax {
		data.Failf("data.text has %d characters, which exceeds the memory limit of %d: shorten it, "+
			"or split it into several memories",
			d.Length, TextMax)
	}

	if data.Has("replaces") {
		store.Replaces = ReadID(data, "replaces")
	}
	if data.Has("sources") {
		store.Sources = data.Texts("sources", SourcesMax, 64)
	}

	for i, source := range store.Sources {
		if !isDigest(source) || slices.Contains(store.Sources[:i], source) {
			data.Failf("data.sources must contain distinct proof digests (64 lowercase hexadecimal digits each)")
		}
	}

	if data.Has("until") && (store.Until <= 0 || store.Until > untilMillisMax) {
		data.Failf("data.until must be a time in Unix milliseconds, before the year 10000")
	}
	return store
}

// ReadID reads a field that contains a memory ID. Errors are recorded in o.
func ReadID(o *pci.Object, name string) string {
	id := o.Text(name, 64)
	if !isDigest(id) {
		o.Failf("data.%s must be a memory ID (64 lowercase hexadecimal digits)", name)
	}
	return id
}

// isDigest reports whether text is 64 lowercase hexadecimal digits.
func isDigest(text string) bool { return pci.DecodeHex(make([]byte, sha256.Size), text) }
