package callindex

import (
	"bytes"
	"context"
	"encoding/hex"
	"slices"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// erased has what the ledger's erasures name, so that a node without attachments can say that they were erased too.
const erasureSchema = `
CREATE TABLE erased (
	kind TEXT, name TEXT,   -- a SHA-256, a session or an agent
	entry INTEGER NOT NULL, -- of the latest erasure
	PRIMARY KEY (kind, name)
) WITHOUT ROWID;
`

// Limits of the texts of a call, in bytes.
const (
	listedArgumentsMax = 4 << 10 // in a list; [Index.Get] returns them whole
	remarkBytesMax     = 1000    // of a description or a reason
)

func argumentLimits() pci.Limits { return pci.Limits{BytesMax: attachment.SubmissionBytesMax} }

// Attachments returns the attachments of a ledger entry. It fails if it cannot tell, as on a read replica.
type Attachments func(entry int64) ([]attachment.Text, error)

// UseAttachments sets the source of the arguments, descriptions and reasons of calls.
func (x *Index) UseAttachments(source Attachments) { x.attachments.Store(&source) }

// attachmentRef names an attachment, with all by which an erasure can select it.
type attachmentRef struct {
	Entry   int64  `json:"entry"`
	Sum     []byte `json:"sum"`
	Session string `json:"session,omitempty"`
	Agent   string `json:"agent,omitempty"`
}

// ownRef returns the reference to an attachment of the row's entry, or nil without a SHA-256.
func (r *Row) ownRef(sum []byte) *attachmentRef {
	if sum == nil || r.Entry == nil {
		return nil
	}
	return &attachmentRef{Entry: *r.Entry, Sum: sum, Session: r.Session, Agent: r.AgentID}
}

// argumentsRef returns the attachment that has the call's arguments, or nil.
func (r *Row) argumentsRef() *attachmentRef {
	if r.RequestText != nil {
		return r.RequestText
	}
	return r.ownRef(r.InputSum)
}

// textOrSum returns a text that is in the ledger itself, or else the SHA-256 of its attachment.
func textOrSum(field pci.Value) (text string, sum []byte) {
	if digest, isAttached := attachment.ParseDigest(field); isAttached {
		return "", digest.SHA256[:]
	}
	return format.Truncate(field.String(), remarkBytesMax), nil
}

// addTexts notes where the arguments and the description of a call are. A call of a model needs neither.
func (r *Row) addTexts(entry *parsedEntry) {
	if r.Command != "" {
		return
	}

	input := entry.at("input")
	_, r.InputSum = textOrSum(input)
	isAnalyzed := entry.Analysis != nil && input.Kind() != pci.NullKind

	// A machine that keeps its input private signs a keyed digest in its place.
	isPlain := r.InputSum == nil && (isAnalyzed || r.Host == "")
	isDisclosed := isAnalyzed && entry.Analysis.Gap != outcome.GapPrivate
	switch {
	case isPlain:
		r.setArguments(input)
	case isDisclosed:
		r.ArgumentsState = wire.ArgumentsUnavailable // until its attachment is read
	default:
		r.ArgumentsState = wire.ArgumentsPrivate
	}

	// The text of a request is only a claim, so it must not replace an input that the region received.
	isReceived := isDisclosed || (isPlain && isAnalyzed)
	_, requestSum := textOrSum(entry.at("request"))
	if request := r.ownRef(requestSum); !isReceived {
		r.RequestText = request
	} else if request != nil {
		r.Copies = append(r.Copies, *request)
	}

	// A machine that keeps its input private describes all calls with the same sentence.
	if r.ArgumentsState != wire.ArgumentsPrivate || r.Host == "" {
		r.Description, r.DescriptionSum = textOrSum(entry.at("meta").At("description"))
	}
}

// setArguments sets the command of a shell call, and the arguments of any other.
func (r *Row) setArguments(input pci.Value) {
	r.ArgumentsState = ""
	r.Arguments = ""
	r.Command = wire.CommandOf(r.Tool, input)

	text := input.Canonical()
	isEmpty := input.Kind() == pci.NullKind || text == "{}" || text == `""`
	if r.Command == "" && !isEmpty {
		r.Arguments = text
	}
}

// cutArguments shortens the arguments for a list.
func (r *Row) cutArguments() {
	r.ArgumentsCut = len(r.Arguments) > listedArgumentsMax
	r.Arguments = format.Truncate(r.Arguments, listedArgumentsMax)
}

// addErasure notes what an accepted text.erase names.
func (w *Writer) addErasure(entry *entry.Entry) {
	erasure, _ := entry.Erasure()
	add := func(kind, name string) {
		if name != "" {
			w.exec(`INSERT OR REPLACE INTO erased VALUES (?, ?, ?)`, kind, name, entry.Index)
		}
	}

	add("session", erasure.Session)
	add("agent", erasure.Agent)
	for _, sum := range erasure.Attachments {
		add("sha256", hex.EncodeToString(sum[:]))
	}
}

// isErased follows [entry.Erasure]: erasing a session or an agent covers only earlier entries.
const isErased = `SELECT EXISTS (SELECT 1 FROM erased WHERE kind = 'sha256' AND name = ?1)
	OR EXISTS (SELECT 1 FROM erased WHERE kind = 'session' AND name = ?2 AND entry > ?4)
	OR EXISTS (SELECT 1 FROM erased WHERE kind = 'agent' AND name = ?3 AND entry > ?4)`

// readAttachment returns an attachment. Otherwise it returns [wire.ArgumentsErased] or [wire.ArgumentsUnavailable] as
// the state, or nothing at all if the source just does not have it.
func (x *Index) readAttachment(ctx context.Context, ref *attachmentRef) (text, state string, err error) {
	// This comes first, because a voter overwrites an attachment a moment after the erasure is committed.
	var erased bool
	found := x.db.QueryRowContext(ctx, isErased, hex.EncodeToString(ref.Sum), ref.Session, ref.Agent, ref.Entry)
	if err := found.Scan(&erased); err != nil || erased {
		return "", wire.ArgumentsErased, x.explained(err)
	}

	source := x.attachments.Load()
	if source == nil {
		return "", wire.ArgumentsUnavailable, nil
	}

	texts, err := (*source)(ref.Entry)
	if err != nil {
		return "", wire.ArgumentsUnavailable, nil //nolint:nilerr // the call is still listed, and says what it lacks
	}

	at := slices.IndexFunc(texts, func(text attachment.Text) bool {
		sum := text.Sum()
		return bytes.Equal(sum[:], ref.Sum)
	})
	if at < 0 {
		return "", "", nil
	}
	return texts[at].Text, "", nil
}

// readArguments adds the arguments of a call from their attachment, or says why there are none. Never store the row
// afterward.
func (x *Index) readArguments(ctx context.Context, row *Row) error {
	ref := row.argumentsRef()
	if ref == nil {
		return nil
	}

	text, state, err := x.readAttachment(ctx, ref)
	if state != "" {
		row.ArgumentsState = state
	}
	if text == "" {
		return err
	}

	// An agent can attach a text that is no JSON. It is then shown as a string.
	input, err := pci.Parse([]byte(text), argumentLimits())
	switch {
	case err != nil:
		row.ArgumentsState = ""
		row.Arguments = string(pci.AppendString(nil, text))
	case row.RequestText != nil:
		row.setArguments(input.At("args"))
	default:
		row.setArguments(input)
	}
	return nil
}

// readTexts is [Index.readArguments], and also adds remaining copies, the description and the reason of a rejection.
func (x *Index) readTexts(ctx context.Context, row *Row) error {
	if err := x.readArguments(ctx, row); err != nil {
		return err
	}
	if err := x.findCopies(ctx, row); err != nil {
		return err
	}

	if ref := row.ownRef(row.DescriptionSum); ref != nil {
		text, _, err := x.readAttachment(ctx, ref)
		if err != nil {
			return err
		}
		row.Description = format.Truncate(text, remarkBytesMax)
	}

	if row.ReasonSum == nil {
		return nil
	}
	text, _, err := x.readAttachment(ctx, &attachmentRef{Entry: row.Rejection, Sum: row.ReasonSum, Agent: row.Approver})
	row.Reason = format.Truncate(text, remarkBytesMax)
	return err
}
