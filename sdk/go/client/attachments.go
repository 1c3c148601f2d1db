package client

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
)

// Values for [Sender.Attachments], which controls how a payload's free text (reason, input, directories, description,
// and rationale) is stored. Because the ledger is permanent and is copied to other regions, by default it contains only
// digests of the text.
const (
	AttachmentsBeside = "beside" // the text is stored as attachments, which an operator can erase
	AttachmentsNone   = "none"   // the text is not sent, and the input is signed as private
	AttachmentsPlain  = "plain"  // the text is embedded in the envelope and cannot be erased
)

// Proof is a signed envelope and its attachments.
type Proof struct {
	*pci.Envelope
	Attachments []attachment.Attachment
}

// Submission returns the envelope and its attachments as one message for [Client.Submit].
func (p *Proof) Submission() []byte { return attachment.Join(p.Canonical(), p.Attachments) }

// Binding returns the value for [Grant.Binding] when the call's input is sent to the region.
func (p *Proof) Binding() [32]byte { return attachment.Binding(p.Payload.Data) }

// DeriveSalt returns text with a salt derived deterministically from the secret seed. The salt does not reveal the
// seed.
func DeriveSalt(seed [32]byte, text string) attachment.Attachment {
	mac := hmac.New(sha256.New, seed[:])
	mac.Write([]byte(text))
	return attachment.Attachment{Salt: [32]byte(mac.Sum(nil)), Text: text}
}

// detachFreeText applies a mode of [Sender.Attachments] to the payload's free text. It returns the payload to sign and
// the attachments to send with it.
func (p *Payload) detachFreeText(mode string) (*Payload, []attachment.Attachment, error) {
	switch mode {
	case "", AttachmentsBeside, AttachmentsNone:
	case AttachmentsPlain:
		return p, nil, nil
	default:
		return nil, nil, fmt.Errorf("invalid attachment mode %q: must be %s, %s or %s",
			mode, AttachmentsBeside, AttachmentsNone, AttachmentsPlain)
	}

	p, attachments, err := p.Detach(freeTextFields(p.Action)...)
	if err != nil || mode != AttachmentsNone {
		return p, attachments, err
	}

	// With AttachmentsNone, no attachment is sent. A region rejects a call whose input is a digest without its
	// attachment, so the input is marked as private instead.
	input := attachment.Find(attachments, p.Data.At("input"))
	if input == nil {
		return p, nil, nil
	}

	fields := map[string]any{}
	for _, field := range p.Data.Fields() {
		fields[field.Name] = field.Value
	}
	fields["input"] = input.PrivateFields()

	private := *p
	private.Data, err = pci.FromGo(fields)
	return &private, nil, err
}

// freeTextFields returns the fields of an action's payload.data that hold free text, and can be detached.
func freeTextFields(actionName string) []string {
	if actionName == action.SessionTransition {
		return []string{"reason", "input", "directories", "meta.description", "meta.rationale"}
	}
	return []string{"reason"}
}

// Detach replaces the named fields of payload.data with their digests and returns their contents as attachments. Use a
// dotted path such as "meta.notes" for a nested field. For data.input and any non-string field, the attachment contains
// canonical JSON. Fields that are missing, empty, or already detached are left unchanged.
func (p *Payload) Detach(fields ...string) (*Payload, []attachment.Attachment, error) {
	d := detacher{data: make([]byte, 0, dataTypicalBytes), seed: p.seed}
	err := d.copyObject(p.Data, "", fields)
	if err != nil {
		return nil, nil, fmt.Errorf("hash payload attachments: %w", err)
	}
	if len(d.attachments) == 0 {
		return p, nil, nil
	}

	changed := *p
	changed.Data, err = pci.Parse(d.data, pci.Limits{})
	if err != nil {
		return nil, nil, fmt.Errorf("hash payload attachments: %w", err)
	}
	return &changed, d.attachments, nil
}

// dataTypicalBytes is the initial capacity of a detacher's buffer.
const dataTypicalBytes = 1536

// detacher copies payload.data, with digests in place of free text.
type detacher struct {
	data        []byte // the copy so far, in canonical form
	attachments []attachment.Attachment
	seed        [32]byte // see [Action.Seed]
}

// copyObject appends a copy of the object v, in which digests replace the named fields. names are relative to v. path
// is the dotted prefix of v within payload.data, such as "meta.".
func (d *detacher) copyObject(v pci.Value, path string, names []string) error {
	d.data = append(d.data, '{')
	for i, field := range v.AppendFields(make([]pci.Field, 0, 16)) {
		if i > 0 {
			d.data = append(d.data, ',')
		}
		d.data = pci.AppendString(d.data, field.Name)
		d.data = append(d.data, ':')

		var err error
		inner := nestedNames(field, names)
		switch {
		case slices.Contains(names, field.Name):
			err = d.appendDigest(path+field.Name, field.Value)
		case len(inner) > 0:
			err = d.copyObject(field.Value, path+field.Name+".", inner)
		default:
			d.data = field.Value.AppendCanonical(d.data)
		}
		if err != nil {
			return err
		}
	}

	d.data = append(d.data, '}')
	return nil
}

// nestedNames returns the dotted names that point into an object field, without its prefix. For the field meta,
// "meta.description" becomes "description".
func nestedNames(field pci.Field, names []string) (inner []string) {
	if field.Value.Kind() != pci.ObjectKind {
		return nil
	}

	prefix := field.Name + "."
	for _, name := range names {
		if strings.HasPrefix(name, prefix) {
			inner = append(inner, name[len(prefix):])
		}
	}
	return inner
}

// appendDigest appends the salted digest of a value, and collects the value as an attachment. A value that is empty,
// null, already a digest or private is copied unchanged.
func (d *detacher) appendDigest(name string, v pci.Value) error {
	attached := attachment.Attachment{Text: v.String()}
	if v.Kind() != pci.StringKind || name == "input" {
		attached.Text = v.Canonical()
	}

	_, isDetached := attachment.ParseDigest(v)
	if attached.Text == "" || v.Kind() == pci.NullKind || isDetached || attachment.IsPrivate(v) {
		d.data = v.AppendCanonical(d.data)
		return nil
	}

	// An approval is bound to the digests, so a call that has a seed must get the same salts each time.
	if d.seed == [32]byte{} {
		_, _ = rand.Read(attached.Salt[:]) // it never fails
	} else {
		attached = DeriveSalt(d.seed, attached.Text)
	}

	digest, err := attached.Digest()
	if err != nil {
		return fmt.Errorf("data.%s: %w", name, err)
	}

	d.attachments = append(d.attachments, attached)
	d.data = digest.AppendCanonical(d.data)
	return nil
}

// EntryAttachments returns the ledger's attachments, starting at entry index from. The token is the same as for
// [Client.Attachments].
func (c *Client) EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error) {
	q := url.Values{"from": {strconv.FormatInt(from, 10)}}
	if c.cfg.Stale {
		q.Set("consistency", "stale")
	}

	what := fmt.Sprintf("read attachments from entry %d onward", from)
	return read[wire.EntryAttachments](ctx, c, what, request{
		path:  "/v1/attachments",
		query: q,
		token: token,
	})
}

// CountAttachments reports what an erasure would cover on one voter. Attachments are selected by up to
// [wire.CountedDigestsMax] SHA-256 digests, and by session or agent if not empty. The token is the same as for
// [Client.Attachments].
func (c *Client) CountAttachments(
	ctx context.Context, digests []string, session, agent, token string,
) (*wire.AttachmentCount, error) {
	q := url.Values{}
	filters := map[string]string{"sha256": strings.Join(digests, ","), "session": session, "agent": agent}
	for name, value := range filters {
		if value != "" {
			q.Set(name, value)
		}
	}

	req := request{path: "/v1/attachments/count", query: q, token: token}
	return read[wire.AttachmentCount](ctx, c, "count attachments", req)
}

// Attachments returns the attachments stored for a proof. The id is the same as for [Client.Receipt]. The result is
// empty if the proof had no attachments or they were erased. The token is a reader token, or "" to use the client's own
// credentials. An agent can read the attachments of its own proofs; see [Config.Keys].
func (c *Client) Attachments(ctx context.Context, id, token string) ([]attachment.Attachment, error) {
	what := "read attachments of proof " + id
	if token != "" {
		c = c.WithToken(token)
	}

	body, err := getWithOwnKeys[json.RawMessage](ctx, c, what, "/v1/proofs/"+escape(id)+"/attachments", nil)
	if err != nil {
		return nil, err
	}
	attachments, err := attachment.ParseList(*body)
	if err != nil {
		return nil, fmt.Errorf("%s: decode response: %w", what, err)
	}
	return attachments, nil
}
