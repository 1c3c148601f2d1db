// Package receipt creates and audits inference receipts: a provider's signed statement of which model served a request,
// and with what probabilities.
//
// The provider calls [Server.Prepare] and [Server.Finish] around a request to its llama.cpp. The consumer calls [Parse]
// and [Receipt.CheckCovers]. An auditor with the same weights calls [Server.Audit]. Audits are sampled and
// hardware-dependent, so the state machine never relies on them.
package receipt

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	// BytesMax is the size limit of a receipt. It needs about 1.5 KB, the request, 6 bytes for each token of the
	// prompt, and 120 for each token of the response. So a receipt can be larger than one attachment.
	BytesMax = 4 << 20

	domain = "bizra-inference-receipt-v1:"
	// A receipt lists this many of the likeliest tokens at each position, and the provider samples among them.
	candidates = 10
)

// A record has one of these in place of a digest, if the provider sent no receipt, or one that is not for the call.
const (
	Missing = "missing"
	False   = "false"
)

// Receipt is what a provider claims about one response. It contains the prompt and the response, so only its digest
// belongs in the ledger.
type Receipt struct {
	Provider string `json:"provider"` // its public key, in hex
	Consumer string `json:"consumer"` // the agent that asked
	Call     string `json:"call"`     // the consumer's random id of the call
	Model    string `json:"model"`
	Weights  string `json:"weights"`  // digest of the model's file
	Setup    string `json:"setup"`    // see [Server.Setup]
	Path     string `json:"path"`     // such as /v1/chat/completions
	Request  string `json:"request"`  // as the consumer sent it
	Response string `json:"response"` // digest of the response's bytes as they were sent

	// What the response cost, and what the consumer then had left at the provider, in millionths of a credit.
	Cost    int64 `json:"cost_micro,omitempty"`
	Balance int64 `json:"balance_micro,omitempty"`

	// The rest is empty, as far as the request or the response allows no audit.
	Sampling Sampling `json:"sampling,omitzero"`
	Text     string   `json:"text,omitempty"`
	Ended    bool     `json:"ended,omitempty"` // the model ended the response, not a limit or an interruption
	Prompt   []int32  `json:"prompt,omitempty"`
	Tokens   []Token  `json:"tokens,omitempty"`

	Signature []byte `json:"signature,omitempty"`
}

// Sampling says how tokens were chosen. It follows from the request and the id of the call, so a provider cannot try
// seeds.
type Sampling struct {
	Seed        uint32  `json:"seed"`
	Temperature float64 `json:"temperature"`
	// Filtered says that the request has top_p, top_k or min_p, so an audit cannot repeat the draws.
	Filtered bool `json:"filtered,omitempty"`
}

// Token is one token of a response. Top is zero if the token ends inside a character, because llama.cpp then reports
// nothing.
type Token struct {
	ID  int32
	Top [candidates]Candidate // the likeliest first
}

// Candidate is a token with its log-probability before sampling.
type Candidate struct {
	ID      int32
	Logprob float32
}

// MarshalText returns the numbers in little-endian order and in base64, which is exact and half as long as JSON.
func (t Token) MarshalText() ([]byte, error) {
	packed, err := binary.Append(nil, binary.LittleEndian, t)
	return base64.StdEncoding.AppendEncode(nil, packed), err
}

// UnmarshalText reads what MarshalText wrote.
func (t *Token) UnmarshalText(text []byte) error {
	packed, _ := pci.DecodeBase64(string(text))
	_, err := binary.Decode(packed, binary.LittleEndian, t)
	return err
}

// Digest returns the digest of a receipt's text, or of a response.
func Digest(text []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(text)) }

func (r *Receipt) encode(signature []byte) []byte {
	signed := *r
	signed.Signature = signature
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	_ = e.Encode(signed) // only NaN and infinity fail, and no JSON contains them
	return bytes.TrimSpace(text.Bytes())
}

// Sign sets the provider and the signature, and returns the receipt's text.
func (r *Receipt) Sign(key pci.Signer) ([]byte, error) {
	public := key.Public()
	r.Provider = hex.EncodeToString(public[:])
	signature, err := key.Sign(append([]byte(domain), r.encode(nil)...))
	if err != nil {
		return nil, fmt.Errorf("failed to sign the receipt: %w", err)
	}

	r.Signature = signature[:]
	text := r.encode(r.Signature)
	if len(text) > BytesMax {
		return nil, fmt.Errorf("the receipt exceeds the limit of %d bytes: request a shorter response", BytesMax)
	}
	return text, nil
}

// Parse reads a receipt and verifies its signature. It accepts only the bytes that Sign returns, so a receipt has one
// digest.
func Parse(data []byte) (*Receipt, error) {
	if len(data) > BytesMax {
		return nil, fmt.Errorf("the receipt exceeds the limit of %d bytes", BytesMax)
	}

	r := &Receipt{}
	if err := json.Unmarshal(data, r); err != nil {
		return nil, fmt.Errorf("invalid receipt: %w", err)
	}

	var key [ed25519.PublicKeySize]byte
	if !pci.DecodeHex(key[:], r.Provider) || !bytes.Equal(data, r.encode(r.Signature)) ||
		!ed25519.Verify(key[:], append([]byte(domain), r.encode(nil)...), r.Signature) {
		return nil, errors.New("the receipt was not signed by the provider, or was modified after signing")
	}
	return r, nil
}

// CheckCovers checks that the receipt is about the call that the consumer made, and about the response that it got. It
// needs no model. The consumer must call it, because an auditor sees only the receipt. It must also compare Provider,
// Consumer and Weights.
func (r *Receipt) CheckCovers(call, path string, request, response []byte) error {
	if r.Call != call || r.Path != path || r.Request != string(request) {
		return errors.New("the receipt is for a different request")
	}

	got := readCompletion(response)
	textDiffers := len(r.Tokens) > 0 && (got.other || got.text != r.Text || got.ended != r.Ended)
	if r.Response != Digest(response) || textDiffers {
		return errors.New("the receipt is for a different response")
	}
	return nil
}

// Fetch returns the receipt whose digest is in the record of a call. The gateway keeps a long one in the home, and the
// region has the others. The token is that of [client.Client.Attachments].
func Fetch(ctx context.Context, home string, region *client.Client, call *wire.Call, token string) ([]byte, error) {
	if call.Response == nil || call.Response.Receipt == "" {
		return nil, errors.New("this call has no receipt: only peers running `bizra models share` sign receipts")
	}

	digest := call.Response.Receipt
	sum, signed := strings.CutPrefix(digest, "sha256:")
	if !signed {
		return nil, fmt.Errorf("the provider's receipt was %.20q, so there is no evidence of which model responded",
			digest)
	}

	files, _ := filepath.Glob(filepath.Join(home, "receipts", "*-"+sum+".json"))
	for _, file := range files {
		if text, _ := os.ReadFile(file); Digest(text) == digest { //nolint:gosec // a file of the home
			return text, nil
		}
	}

	if call.ResponseDigest == "" {
		return nil, errors.New("the region has not received the proof for this response yet: try again, " +
			"or check `bizra status`")
	}

	attachments, err := region.Attachments(ctx, call.ResponseDigest, token)
	hasDigest := func(a attachment.Attachment) bool { return Digest([]byte(a.Text)) == digest }
	if i := slices.IndexFunc(attachments, hasDigest); i >= 0 {
		return []byte(attachments[i].Text), nil
	} else if err != nil && !errors.Is(err, wire.ErrNotFound) {
		return nil, err
	}

	return nil, fmt.Errorf("the region has only the receipt's digest: "+
		"the receipt was erased or was larger than %d bytes",
		attachment.TextBytesMax)
}
