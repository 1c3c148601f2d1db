package gateway

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/guard/secret"
)

const errorBytesMax = 1 << 20 // of a backend's error

// backendRequest is a request that is ready for a backend.
type backendRequest struct {
	http *http.Request // without regard to its body
	body *dialect.Request
}

// sendAskingForUsage is [gateway.send] with [dialect.Request.WithUsage], or without it if the backend refuses that.
func (g *gateway) sendAskingForUsage(
	ex *exchange, t *models.Target, out backendRequest, recorded *modelcall.Response,
) *failure {
	asking := out
	if t.Backend.Peer == "" { // a peer's receipt has the usage
		asking.body = out.body.WithUsage()
	}

	failed := g.send(ex, t, asking, recorded)
	if failed != nil && asking.body != out.body && failed.mayRefuseUsage() {
		return g.send(ex, t, out, recorded)
	}
	return failed
}

// send sends a request and relays its response, which it describes in recorded.
func (g *gateway) send(ex *exchange, t *models.Target, out backendRequest, recorded *modelcall.Response) *failure {
	began := time.Now()
	response, isSent, err := out.roundTrip(t.Transport)
	if err != nil {
		// Unless the backend has dropped the request at once, it has probably read the prompt, and charges for it.
		hasHungUp := ex.r.Context().Err() != nil
		if hasHungUp || (isSent && time.Since(began) >= time.Second) {
			*recorded = modelcall.Response{Interrupted: true, Estimated: true, InputTokens: out.body.EstimatedInput()}
		}
		if recorded.Interrupted && isSent && ex.isBilled(t) {
			chargeUnreported(recorded, out.body, time.Since(began), hasHungUp)
		}

		reason := "failed to connect: " + secret.Mask(err.Error())
		return &failure{status: http.StatusBadGateway, reason: reason, isDown: models.IsOutage(err)}
	}
	defer response.Body.Close()

	plain, err := decode(response.Header, response.Body)
	if err != nil {
		return &failure{status: http.StatusBadGateway, reason: "failed to read the response: " + err.Error()}
	}
	defer plain.Close()

	response.Body = plain
	response.Header = filterHeaders(response.Header, "Content-Type", "Retry-After", "X-Should-Retry", "Request-Id",
		"X-Request-Id", "X-Ratelimit-", "Anthropic-", "Openai-", "X-Codex-")

	switch status := response.StatusCode; {
	case status >= http.StatusBadRequest:
		return readFailure(response, t, ex.api)
	case ex.noCalls && status >= http.StatusOK && status < http.StatusMultipleChoices:
		return ex.passUnparsed(response, recorded)
	case status != http.StatusOK:
		// A redirect is not passed on, because the client would follow it with its token.
		return &failure{
			status: http.StatusBadGateway,
			reason: fmt.Sprintf("unexpected response with status %d: check the backend's url", status),
		}
	}

	relayed, err := dialect.Relay(ex.w, response, out.body, g.newEvaluator(ex))
	*recorded = describeResponse(&relayed, err, t, out.body)
	if relayed.MayHideOutput && dialect.IsBroken(err) && ex.isBilled(t) {
		chargeUnreported(recorded, out.body, time.Since(began), ex.r.Context().Err() != nil)
	}

	// Once the client has a part of the response, no other target can be tried.
	if relayed.Started || err == nil {
		ex.started = ex.started || relayed.Started
		return nil
	}

	isBroken := dialect.IsBroken(err)
	return &failure{status: http.StatusBadGateway, reason: err.Error(), isDown: isBroken, isInvalid: !isBroken}
}

// roundTrip sends the request. isSent says whether all of it has left, also after an error.
func (r backendRequest) roundTrip(transport http.RoundTripper) (response *http.Response, isSent bool, err error) {
	var wrote atomic.Bool
	out := r.http.WithContext(httptrace.WithClientTrace(r.http.Context(), &httptrace.ClientTrace{
		WroteRequest: func(info httptrace.WroteRequestInfo) { wrote.Store(info.Err == nil) },
	}))

	if body := r.body.Body; len(body) > 0 {
		out.ContentLength = int64(len(body))
		out.Body = io.NopCloser(bytes.NewReader(body))
		out.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	}

	response, err = transport.RoundTrip(out)
	return response, wrote.Load(), err
}

// describeResponse describes the results of [dialect.Relay] for the meter.
func describeResponse(a *dialect.Response, err error, t *models.Target, request *dialect.Request) modelcall.Response {
	described := modelcall.Response{
		Body:         a.Body,
		InputTokens:  a.Input,
		CachedTokens: a.Cached,
		OutputTokens: a.Output,
		Extras:       a.Extras,
		Estimated:    a.Estimated,
		FirstToken:   a.FirstToken,
		Interrupted:  err != nil && (a.Started || dialect.IsBroken(err)),
		Truncated:    a.Truncated || a.PromptCut || t.MayHaveCut(request.TextBytes(), a.Input+a.Cached),
		BadArguments: a.InvalidCalls > 0,
	}
	if a.Failure != nil {
		described.Error = err.Error()
	}
	return described
}

// blamesRequest matches an error with status 500 that the request has caused. llama.cpp and Ollama have many.
var blamesRequest = regexp.MustCompile(
	contextIsFull.String() + `|too (long|large)|exceeds|invalid|not support|unsupported|pars`)

// readFailure returns the failure for a backend's response with an error status.
func readFailure(response *http.Response, t *models.Target, api dialect.API) *failure {
	status := response.StatusCode
	body, _ := io.ReadAll(io.LimitReader(response.Body, errorBytesMax)) // the status says enough

	// Don't retry without /v1: the backend may have acted on the request despite the 404.
	lacksPath := status == http.StatusNotFound && !bytes.Contains(body, []byte(`"error"`))
	if lacksPath && t.Backend.AssumesVersion(string(api)) {
		const advice = "check the url in models.yaml, or add `api_at_root: true` if the API is not under /v1"
		return &failure{status: status, reason: "status 404: " + advice, body: body}
	}

	isDown := models.IsDownStatus(status) && (status != http.StatusInternalServerError || !blamesRequest.Match(body))
	reason := fmt.Sprint("status ", status)
	return &failure{status: status, reason: reason, header: response.Header, body: body, isDown: isDown}
}

// passUnparsed passes on a reply that is not a model's response.
func (x *exchange) passUnparsed(response *http.Response, recorded *modelcall.Response) *failure {
	body, err := io.ReadAll(io.LimitReader(response.Body, bodyBytesMax+1))
	if err != nil || len(body) > bodyBytesMax {
		reason := fmt.Sprintf("the response was interrupted or exceeds the limit of %d MiB", bodyBytesMax>>20)
		return &failure{status: http.StatusBadGateway, reason: reason}
	}

	recorded.Body = body
	x.writeResponse(response.StatusCode, response.Header, body)
	return nil
}

// maskKeys hides the credentials of a backend, because providers quote a key that they refuse.
func maskKeys(text []byte, keys []string) []byte {
	for _, key := range keys {
		text = bytes.ReplaceAll(text, []byte(key), []byte("[key]"))
	}
	return text
}
