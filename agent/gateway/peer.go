package gateway

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/client"
)

// The region takes no attachment above [attachment.TextBytesMax], so the latest longer receipts stay on this machine.
const (
	dirReceipts = "receipts"
	receiptsMax = 100
)

func newWallet(home *homedir.Home) *pool.Wallet {
	return pool.NewWallet(home.Dir, func() pool.Bank { return home.Connect(client.Config{RetriesMax: 3}) })
}

// contextFor returns the context of a request to a target. A peer is called with the agent's own key.
func (g *gateway) contextFor(ctx context.Context, x *exchange, t *models.Target) (context.Context, error) {
	if t.Backend.Peer == "" {
		return ctx, nil
	}
	id := g.home.AgentID(x.token.Agent)
	key, err := g.home.Key(id)
	return pool.WithCall(ctx, &pool.Call{
		AgentID: id,
		Key:     key,
		KeyFile: g.home.KeyPath(id),
		Terms:   pool.TermsOf(t),
		Wallet:  g.wallet,
	}), err
}

// addReceipt settles the call of a peer. It adds the receipt to the record of the response, or says that it is missing
// or false. ctx is that of the request to the peer.
func (g *gateway) addReceipt(ctx context.Context, t *models.Target, a *modelcall.Response) {
	call := pool.CallOf(ctx)
	if call == nil {
		return
	}

	text, err := call.Finish(t.Model, t.Weights)
	switch {
	case !call.Responded():
		return
	case errors.Is(err, pool.ErrNoReceipt):
		a.ReceiptDigest = receipt.Missing
	case err != nil:
		a.ReceiptDigest = receipt.False
	default:
		a.Receipt = text
		a.ReceiptDigest = receipt.Digest(text)
	}

	if len(text) > attachment.TextBytesMax {
		// The record is true without the file, and an audit says that it is gone.
		_ = saveReceipt(filepath.Join(g.home.Dir, dirReceipts), text)
	}
}

// clampUsage lowers a peer's counts to what is possible, or one response could use up the budget of the day. A token
// has at least one byte, a peer adds nothing to a prompt but its template, and it keeps to the request's limit of
// output.
func clampUsage(a *modelcall.Response, inputMax, outputMax int64) {
	a.Extras = dialect.Extras{} // a peer sells only plain tokens
	inputMax += pool.TemplateTokensMax
	outputMax = min(outputMax, int64(len(a.Body)))
	if a.InputTokens+a.CachedTokens > inputMax || a.OutputTokens > outputMax {
		a.InputTokens = min(a.InputTokens, inputMax)
		a.OutputTokens = min(a.OutputTokens, outputMax)
		a.Estimated = true
		a.CachedTokens = min(a.CachedTokens, inputMax-a.InputTokens)
	}
}

func saveReceipt(dir string, data []byte) error {
	sum := strings.TrimPrefix(receipt.Digest(data), "sha256:")
	name := time.Now().UTC().Format("20060102T150405.000-") + sum + ".json"
	dirErr := os.MkdirAll(dir, homedir.DirMode)
	writeErr := durable.Swap(filepath.Join(dir, name), data, homedir.FileMode, false)
	files, _ := os.ReadDir(dir) // sorted by name, so by time
	for _, old := range files[:max(len(files)-receiptsMax, 0)] {
		_ = os.Remove(filepath.Join(dir, old.Name())) // another request may have removed it
	}
	return errors.Join(dirErr, writeErr)
}
