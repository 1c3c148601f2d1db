package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// similarMax is the number of existing memories that [Client.Remember] compares a note with.
const similarMax = 5

// Note is a memory to be stored by [Client.Remember].
type Note struct {
	Scope    string // person, project:ID or team:NAME
	Text     string
	Replaces string    // ID of the memory to replace, in the same scope
	Sources  []string  // digests of entries or memories
	Until    time.Time // expiration time; zero means never
	// Salt is the salt for the text's digest. If zero, a random salt is used. Approvals are bound to the salt, so retry
	// a note with the salt from [ApprovalError].
	Salt     [attachment.SaltBytes]byte
	Approval string   // [Grant.Call] of the approval, if a rule requires one
	Cleared  []string // IDs of the rule conditions that are false for this note
}

// RememberResult is the result of [Client.Remember].
type RememberResult struct {
	ID      string
	Known   bool          // a live memory in the scope has the same text, so nothing was stored; ID identifies it
	Masked  bool          // the text contained secrets
	Similar []wire.Memory // similar memories in the scope, which the caller may want to replace
}

// ApprovalError indicates that a note requires approval and was not stored.
type ApprovalError struct {
	Note    Note  // pass to [Client.Remember] again once approved
	Grant   Grant // for [Client.Approve]; set Until first
	Receipt *outcome.Receipt
}

func (e *ApprovalError) Error() string {
	return fmt.Sprintf("storing this memory in %s requires approval (call %s)", e.Note.Scope, e.Grant.Call)
}

// Remember redacts secrets in a note with [Sender.Mask] and stores it. It is safe to retry after any error. The error
// is an [*ApprovalError] if the note requires approval, or a [*pci.Reject] if the region denies it.
func (c *Client) Remember(ctx context.Context, note Note, sender Sender) (*RememberResult, error) {
	if sender.Mask == nil {
		return nil, errors.New("remember: Sender.Mask is required to redact secrets: use Mask from guard/secret")
	}

	unmasked := strings.TrimSpace(note.Text)
	note.Text = sender.Mask(unmasked)
	if note.Text == "" || len(note.Text) > wire.MemoryBytesMax {
		return nil, fmt.Errorf("a memory must be 1 to %d bytes, got %d: store one short fact per memory",
			wire.MemoryBytesMax, len(note.Text))
	}
	if err := memory.CheckScope(note.Scope); err != nil {
		return nil, err
	}

	for _, id := range append([]string{note.Replaces}, note.Sources...) {
		// The ledger would keep any other text unmasked, even if the proof is denied.
		if id != "" && !pci.DecodeHex(make([]byte, sha256.Size), id) {
			return nil, errors.New("remember: Replaces and Sources must be full IDs " +
				"(64 lowercase hex digits): put anything else in the text")
		}
	}

	// An unknown agent may not search yet, but it may register itself with the proof that stores the note.
	search := wire.MemoryQuery{Query: note.Text, Scopes: []string{note.Scope}, Limit: similarMax}
	similar, err := c.Recall(ctx, search, sender.Key)
	if err != nil && !isAccessDenied(err) {
		return nil, err
	}

	r := &RememberResult{Masked: note.Text != unmasked}
	for _, m := range similar {
		// An earlier attempt may have stored the note already.
		if m.Text == note.Text && (note.Replaces == "" || note.Replaces == m.Replaces) {
			r.ID = m.ID
			r.Known = true
		} else if m.ID != note.Replaces {
			r.Similar = append(r.Similar, m)
		}
	}

	if !r.Known {
		if r.ID, err = c.storeNote(ctx, note, sender); err != nil {
			return nil, err
		}
	}

	return r, nil
}

// storeNote submits a masked note and returns the ID of the memory. The proof has only a salted digest; the text is an
// attachment. The error is an [*ApprovalError] if a rule requires approval.
func (c *Client) storeNote(ctx context.Context, note Note, sender Sender) (id string, err error) {
	if note.Salt == [attachment.SaltBytes]byte{} {
		_, _ = rand.Read(note.Salt[:]) // it never fails
	}

	attached := attachment.Attachment{Salt: note.Salt, Text: note.Text}
	digest, err := attached.Digest()
	if err != nil {
		return "", err
	}

	// stored has the fields from which the call ID of an approval is derived, and data those of the proof.
	stored := memory.Store{Scope: note.Scope, Text: digest.SHA256, Replaces: note.Replaces, Sources: note.Sources}
	data := map[string]any{"scope": note.Scope, "text": digest}
	if note.Replaces != "" {
		data["replaces"] = note.Replaces
	}
	if note.Approval != "" {
		data["approval"] = note.Approval
	}
	if len(note.Cleared) > 0 {
		data["cleared"] = note.Cleared
	}
	if len(note.Sources) > 0 {
		data["sources"] = note.Sources
	}
	if !note.Until.IsZero() {
		stored.Until = note.Until.UnixMilli()
		data["until"] = stored.Until
	}

	receipt, err := c.submitWithAttachments(ctx, action.MemoryStore, data, sender, attached)
	if err != nil {
		return "", err
	}
	if receipt.Accepted() {
		return receipt.Digest, nil
	}

	// A rule requires approval, and the proof has used none.
	if receipt.Ruling != nil && receipt.Ruling.Verdict == effect.Ask && receipt.Ruling.Approval == "" {
		note.Approval = stored.Call()
		grant := Grant{Call: note.Approval, AgentID: sender.ID(), Effects: memory.Effects(note.Scope), Once: true}
		return "", &ApprovalError{Note: note, Grant: grant, Receipt: receipt}
	}
	return "", receipt.Err()
}

// submitWithAttachments signs an action and submits it with exactly the given attachments, whose digests must already
// be in data.
func (c *Client) submitWithAttachments(
	ctx context.Context, action string, data map[string]any, s Sender, attachments ...attachment.Attachment,
) (*outcome.Receipt, error) {
	p, err := newPayload(action, data)
	if err != nil {
		return nil, err
	}
	proof, err := c.Complete(ctx, p, s)
	if err != nil {
		return nil, err
	}
	proof.Attachments = attachments
	return c.Submit(ctx, proof.Submission())
}

// Forget erases the memory with the given full ID. The sender must be its author, an agent with the same owner, or an
// [Operator]. Once Forget returns nil, no voter serves the text. The error is a [*pci.Reject] if the region denies the
// action.
func (c *Client) Forget(ctx context.Context, id string, s Sender) error {
	r, err := c.submitWithAttachments(ctx, action.MemoryForget, map[string]any{"memory": id}, s)
	if err != nil {
		return err
	}
	return r.Err()
}

type degradedSearchKey struct{}

// OnDegradedSearch returns a context in which [Client.Recall] calls report with [wire.MemoryList.Degraded], for each
// page that has it.
func OnDegradedSearch(ctx context.Context, report func(reason string)) context.Context {
	return context.WithValue(ctx, degradedSearchKey{}, report)
}

// Recall searches the memories that an agent's key can read and returns the best matches first. If key is nil, it uses
// the client's token. It fetches multiple pages if the limit exceeds [wire.MemoriesMax]. Use [OnIndexLag] and
// [OnDegradedSearch] to learn whether matches may be missing.
func (c *Client) Recall(ctx context.Context, q wire.MemoryQuery, key pci.Signer) ([]wire.Memory, error) {
	limit := q.Limit
	all := []wire.Memory{}
	for {
		q.Limit = min(limit-len(all), wire.MemoriesMax)
		body, err := json.Marshal(q)
		if err != nil {
			return nil, err
		}
		page, err := readWithKey[wire.MemoryList](ctx, c, "recall",
			request{method: http.MethodPost, path: "/v1/memories/search", contentType: wire.MediaJSON, body: body}, key)
		if err != nil {
			return nil, err
		}

		if report, ok := ctx.Value(degradedSearchKey{}).(func(string)); ok && page.Degraded != "" {
			report(page.Degraded)
		}

		all = append(all, page.Memories...)
		if len(all) >= limit || len(page.Memories) < q.Limit {
			return all, nil
		}
		q.After = all[len(all)-1].Index
	}
}

// Memory returns a memory and its history, given its ID or a unique prefix. The key is the same as for [Client.Recall].
// The error matches [wire.ErrNotFound] if there is no such memory.
func (c *Client) Memory(ctx context.Context, id string, key pci.Signer) (*wire.MemoryHistory, error) {
	return readWithKey[wire.MemoryHistory](ctx, c, "read memory "+id, request{path: "/v1/memories/" + escape(id)}, key)
}
