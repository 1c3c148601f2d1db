package gateway

import (
	"bytes"
	"cmp"
	"context"
	"net/http"
	"regexp"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
)

// A provider bills reasoning that it does not show, and reports it only at the end of a response. The client is the
// party that a limit restrains, so it must not be able to keep that report from the gateway.

// usageWait is how long the gateway goes on reading after the client has hung up. More would raise the bill.
const usageWait = 3 * time.Second

// The hidden output that is assumed for each choice of a response whose report never came.
const (
	hiddenTokensMin       = 8192 // if the client has hung up
	hiddenTokensPerSecond = 200
)

// isBilled reports whether a provider may charge for a request. A peer is paid by its receipt.
func (x *exchange) isBilled(t *models.Target) bool {
	isFree := x.free != "" || (t.Price != nil && *t.Price == models.Price{})
	return !isFree && t.Backend.Peer == ""
}

// stoppingKey is the key of the context value that is closed when the gateway stops.
type stoppingKey struct{}

// outliveClient returns a context that ends [usageWait] after that of a client's request, or when the gateway stops.
func outliveClient(request context.Context) (context.Context, context.CancelFunc) {
	stopping, _ := request.Value(stoppingKey{}).(<-chan struct{})
	ctx, cancel := context.WithCancel(context.WithoutCancel(request))
	release := context.AfterFunc(request, func() {
		defer cancel()
		select {
		case <-ctx.Done():
		case <-stopping:
		case <-time.After(usageWait):
		}
	})
	return ctx, func() { release(); cancel() }
}

// These match the errors of backends.
var (
	contextIsFull  = regexp.MustCompile(`(?i)context[ _](length|window|size)`)
	namesParameter = regexp.MustCompile(`"param":\s*"`)
)

// mayRefuseUsage reports whether the cause of a failure may be the field of [dialect.Request.WithUsage].
func (f *failure) mayRefuseUsage() bool {
	namesField := bytes.Contains(f.body, []byte("stream_options")) || bytes.Contains(f.body, []byte("include_usage"))
	namesOther := namesParameter.Match(f.body) || contextIsFull.Match(f.body)
	isBadRequest := f.status == http.StatusBadRequest || f.status == http.StatusUnprocessableEntity
	return isBadRequest && (namesField || !namesOther)
}

// chargeUnreported completes the usage of a response that was cut off before its report, after it had run for a time.
func chargeUnreported(response *modelcall.Response, request *dialect.Request, took time.Duration, hasHungUp bool) {
	if request.API == dialect.Embeddings {
		return
	}

	hidden := int64(took.Seconds()) * hiddenTokensPerSecond
	if hasHungUp {
		hidden = max(hidden, hiddenTokensMin)
	}

	assumed := response.OutputTokens + hidden*request.Choices
	response.OutputTokens = min(assumed, max(cmp.Or(request.MaxTokens, assumed), response.OutputTokens))
}
