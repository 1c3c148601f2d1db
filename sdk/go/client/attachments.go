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

// The values of [Sender.Texts]: what happens to the free text in a payload. Free text is the reason, the input, the
// directories, the description and the rationale. The ledger is kept forever and copied to other regions, so by default
// it contains only digests of the texts.
const (
	TextsAttached = "beside" // the region stores the texts as attachments, and an operator can erase them
	TextsNone     = "none"   // the texts are not sent; keep the payload to prove later what was signed
	TextsPlain    = "plain"  // the texts are in the envelope, and nobody can erase them
)

// Proof is a signed envelope with the attachments that belong to it.
type Proof struct {
	*pci.Envelope
	Attachments []attachment.Text
}

// Submission returns the envelope and its attachments as one message for [Client.Submit].
func (p *Proof) Submission() []byte { return attachment.Join(p.Canonical(), p.Attachments) }

// Binding returns what an approval of the call must name, if the region receives its input.
func (p *Proof) Binding() [32]byte { return attachment.Binding(p.Payload.Data) }

// DeriveSalt returns a text with a salt that is the same for the same secret seed. The salt does not reveal the seed.
func DeriveSalt(seed [32]byte, text string) attachment.Text {
	mac := hmac.New(sha256.New, seed[:])
	mac.Write([]byte(text))
	return attachment.Text{Salt: [32]byte(mac.Sum(nil)), Text: text}
}

// detach handles the payload's free text in a mode of [Sender.Texts]. It returns the attachments to send.
func (p *Payload) detach(mode string) (*Payload, []attachment.Text, error) {
	switch mode {
	case "", TextsAttached, TextsNone:
	case TextsPlain:
		return p, nil, nil
	default:
		return nil, nil, fmt.Errorf("the mode for texts is %q: it must be %s, %s or %s",
			mode, TextsAttached, TextsNone, TextsPlain)
	}

	p, texts, err := p.Detach(freeTexts(p.Action)...)
	if mode == TextsNone {
		texts = nil
	}
	return p, texts, err
}

// freeTexts returns the fields of payload.data that may have a digest instead of a text.
func freeTexts(actionName string) []string {
	if actionName == action.SessionTransition {
		return []string{"reason", "input", "folders", "meta.description", "meta.rationale"}
	}
	return []string{"reason"}
}

// Detach replaces texts in payload.data by their digests, and returns the attachments. Name a field like "input",
// or like "meta.notes" if it is inside another one. For data.input and every field that is not a string, the text is
// its canonical JSON. Fields that are missing or empty, or have digests already, stay unchanged.
func (p *Payload) Detach(fields ...string) (*Payload, []attachment.Text, error) {
	d := detacher{data: make([]byte, 0, dataUsualBytes), seed: p.seed}
	err := d.object(p.Data, "", fields)
	if err != nil {
		return nil, nil, fmt.Errorf("digest the texts of a payload: %w", err)
	}
	if len(d.texts) == 0 {
		return p, nil, nil
	}

	changed := *p
	changed.Data, err = pci.Parse(d.data, pci.Limits{})
	if err != nil {
		return nil, nil, fmt.Errorf("digest the texts of a payload: %w", err)
	}
	return &changed, d.texts, nil
}

const dataUsualBytes = 1536

// detacher copies payload.data, with digests instead of the texts.
type detacher struct {
	data  []byte // the copy so far, in canonical form
	texts []attachment.Text
	seed  [32]byte // see [Action.Seed]
}

// object copies the object at a path. The names of the fields to detach are relative to it.
func (d *detacher) object(v pci.Value, path string, names []string) error {
	d.data = append(d.data, '{')
	for i, m := range v.AppendFields(make([]pci.Field, 0, 16)) {
		if i > 0 {
			d.data = append(d.data, ',')
		}
		d.data = pci.AppendString(d.data, m.Name)
		d.data = append(d.data, ':')

		var err error
		inner := namesInside(m, names)
		switch {
		case slices.Contains(names, m.Name):
			err = d.digest(path+m.Name, m.Value)
		case len(inner) > 0:
			err = d.object(m.Value, path+m.Name+".", inner)
		default:
			d.data = m.Value.AppendCanonical(d.data)
		}
		if err != nil {
			return err
		}
	}

	d.data = append(d.data, '}')
	return nil
}

// namesInside returns the names that lead into a field, relative to it.
func namesInside(m pci.Field, names []string) (inner []string) {
	if m.Value.Kind() != pci.ObjectKind {
		return nil
	}

	prefix := m.Name + "."
	for _, name := range names {
		if strings.HasPrefix(name, prefix) {
			inner = append(inner, name[len(prefix):])
		}
	}
	return inner
}

// digest appends the salted digest of a value, and keeps its text. It copies a value that is empty or has digests.
func (d *detacher) digest(name string, v pci.Value) error {
	t := attachment.Text{Text: v.String()}
	if v.Kind() != pci.StringKind || name == "input" {
		t.Text = v.Canonical()
	}
	if t.Text == "" || v.Kind() == pci.NullKind || len(attachment.DigestsIn(v)) > 0 {
		d.data = v.AppendCanonical(d.data)
		return nil
	}

	if d.seed == [32]byte{} {
		_, _ = rand.Read(t.Salt[:]) // it never fails
	} else {
		t = DeriveSalt(d.seed, t.Text)
	}

	digest, err := t.Digest()
	if err != nil {
		return fmt.Errorf("data.%s: %w", name, err)
	}

	d.texts = append(d.texts, t)
	d.data = digest.AppendCanonical(d.data)
	return nil
}

// EntryAttachments returns attachments of the ledger, beginning with those of one entry. It needs the same token as
// [Client.Attachments].
func (c *Client) EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error) {
	q := url.Values{"from": {strconv.FormatInt(from, 10)}}
	if c.cfg.Stale {
		q.Set("consistency", "stale")
	}

	what := fmt.Sprintf("read the texts beside the entries from %d on", from)
	return read[wire.EntryAttachments](ctx, c, what, request{
		path:  "/v1/texts",
		query: q,
		token: token,
	})
}

// CountAttachments returns what an erasure would cover on one voter: the attachments with up to
// [wire.CountedDigestsMax] SHA-256, and those of a session or an agent that is not "". It needs the same token as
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

	asked := request{path: "/v1/texts/count", query: q, token: token}
	return read[wire.AttachmentCount](ctx, c, "count the texts", asked)
}

// Attachments returns the attachments that the region stores for a proof. The id is that of [Client.Receipt]. There are
// none if the proof had none, or if they were erased. The token is a reader token, or "" for the client's own rights.
// An agent gets the attachments of its own proofs; see [Config.Keys].
func (c *Client) Attachments(ctx context.Context, id, token string) ([]attachment.Text, error) {
	what := "read the texts of proof " + id
	if token != "" {
		c = c.WithToken(token)
	}

	body, err := getOwn[json.RawMessage](ctx, c, what, "/v1/proofs/"+escape(id)+"/texts", nil)
	if err != nil {
		return nil, err
	}
	texts, err := attachment.ParseList(*body)
	if err != nil {
		return nil, fmt.Errorf("%s: decode the answer: %w", what, err)
	}
	return texts, nil
}
