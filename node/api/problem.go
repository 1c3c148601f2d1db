package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// errNotAttested means that no certificate covers an entry yet. For a bundle, the certificate must also be under the
// active federation document.
var errNotAttested = errors.New("no certificate covers the entry yet")

// failure is an error that is sent to the client as a problem document (RFC 9457).
type failure struct {
	wire.Problem
	retryAfter time.Duration     // 0: no header
	header     map[string]string // further headers of the response
	cause      error             // for the log only
	readDetail string            // replaces a Detail that is about proofs, if the request is a read
}

func (f *failure) Error() string { return f.Problem.Error() }

// failf returns a failure with an HTTP status and a formatted detail for the client.
func failf(status int, format string, args ...any) *failure {
	return &failure{
		Problem: wire.Problem{
			Type:   "about:blank",
			Title:  http.StatusText(status),
			Status: status,
			Detail: fmt.Sprintf(format, args...),
		},
	}
}

// busyf returns a failure with status 429, for a node that is at a limit. The client may retry after a second.
func busyf(format string, args ...any) *failure {
	f := failf(http.StatusTooManyRequests, format, args...)
	f.retryAfter = time.Second
	return f
}

// toFailure converts an error to a problem document. See [Backend] for what each error means. An unknown error becomes
// status 500, and its message goes only to the log.
func toFailure(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if denied, ok := errors.AsType[*auth.DeniedError](err); ok {
		if denied.Unauthenticated {
			return unauthorized("%s", denied.Detail)
		}
		return failf(http.StatusForbidden, "%s", denied.Detail)
	}
	if errors.Is(err, auth.ErrProvider) {
		err = &UnavailableError{
			Reason: "This token cannot be verified right now because the OpenID provider is not responding",
			Err:    err,
		}
	}

	if r, ok := errors.AsType[*pci.Reject](err); ok {
		return rejectionFailure(r)
	}
	if u, ok := errors.AsType[*UnavailableError](err); ok {
		f := failf(http.StatusServiceUnavailable,
			"%s Retry later. Retrying is safe because a proof is never recorded twice.",
			asSentence(u.Reason))
		f.readDetail = asSentence(u.Reason) + " " + cmp.Or(u.ReadAdvice, "Try again later.")
		f.Type = cmp.Or(u.Type, f.Type)
		f.retryAfter = positiveOrSecond(u.RetryAfter)
		f.cause = err
		return f
	}

	if o, ok := errors.AsType[*OverloadedError](err); ok {
		f := failf(http.StatusTooManyRequests, "%s Retry after the delay in the Retry-After header.",
			asSentence(o.Reason))
		f.retryAfter = positiveOrSecond(o.RetryAfter)
		f.cause = err
		return f
	}

	if errors.Is(err, fsm.ErrNotFound) {
		return failf(http.StatusNotFound,
			"Not found in this region. If it was created recently, do not read it with consistency=stale, "+
				"which can lag behind. A proof that was denied before its scores were checked has no ledger entry.")
	}

	if errors.Is(err, errNotAtRoot) {
		return failf(http.StatusConflict,
			"The entry is committed but has not reached the root of the tree yet. "+
				"Try again, or check /v1/tree for anchoring progress.")
	}
	if errors.Is(err, errNotAttested) {
		f := failf(http.StatusConflict,
			"The entry is committed, but no certificate under the current federation document covers it yet "+
				"because a quorum of regions must replay it first. Retry with ?wait=attested, "+
				"or check /v1/status to see which regions have not voted.")
		f.cause = err
		return f
	}

	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		f := failf(http.StatusServiceUnavailable,
			"The region did not reach a decision in time, but it still might. Retry the same request; "+
				"this is safe because a proof is never recorded twice.")
		f.readDetail = "The region did not respond in time. Try again later."
		f.retryAfter = time.Second
		f.cause = err
		return f
	}

	return internalFailure(err)
}

// internalFailure returns status 500 for a fault of the node. The cause is logged, but not sent to the client.
func internalFailure(cause error) *failure {
	f := rejectionFailure(&pci.Reject{
		Code: pci.RejectInternalError,
		Detail: "The node failed to process this request. Search its log for the request ID to find the cause. " +
			"It is safe to retry.",
	})
	f.cause = cause
	return f
}

// rejectionFailure returns the problem document for a proof that was rejected without a receipt.
func rejectionFailure(r *pci.Reject) *failure {
	f := failf(r.Code.HTTPStatus(), "%s", r.Detail)
	if r.Detail == "" {
		f.Detail = r.Code.Explain()
	}
	f.Code = new(r.Code)
	f.Name = r.Code.String()
	f.Title = r.Code.Explain()
	if r.Code == pci.RejectRateLimited {
		f.retryAfter = untilNextMinute(time.Now())
	}
	return f
}

// untilNextMinute returns how long a rate limit lasts, because its windows are fixed minutes.
func untilNextMinute(now time.Time) time.Duration {
	return now.Truncate(time.Minute).Add(time.Minute).Sub(now)
}

// positiveOrSecond returns d, or one second if d is not positive.
func positiveOrSecond(d time.Duration) time.Duration {
	if d <= 0 {
		return time.Second
	}
	return d
}

// asSentence ends a reason with a period, unless it has final punctuation. An empty reason becomes a generic one.
func asSentence(s string) string {
	if s == "" {
		return "The region is temporarily unavailable."
	}
	if last := s[len(s)-1]; last != '.' && last != '!' && last != '?' {
		return s + "."
	}
	return s
}

// reply is a response that is built completely before it is written, so that an error cannot interrupt it.
type reply struct {
	status     int
	media      string
	body       []byte
	applied    int64  // number of ledger entries; negative: no header
	first      int64  // the first entry that the node keeps; 0: no header
	generation string // of the ledger; "": no header
	retryAfter time.Duration
	header     map[string]string // further headers; without Cache-Control, the response is not cached
	release    func()            // called after the response is written; may be nil

	stream func(to io.Writer, flush func() error) // writes the rest, if body is only the beginning; may be nil
}

// jsonReply returns a reply with status 200 and v as JSON. If err is not nil, it returns err instead, so a handler can
// pass it both results of a read.
func jsonReply(v any, err error) (*reply, error) {
	if err != nil {
		return nil, err
	}

	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // signed JSON inside the response must keep its canonical form
	if err := encoder.Encode(v); err != nil {
		return nil, fmt.Errorf("encode response: %w", err)
	}
	return &reply{status: http.StatusOK, media: wire.MediaJSON, body: body.Bytes(), applied: -1}, nil
}

// marshal returns the problem document as one line of JSON, without a newline. A request ID, if given, becomes its
// instance.
func (f *failure) marshal(requestID string) []byte {
	p := f.Problem
	if requestID != "" {
		p.Instance = "urn:bizra:request:" + requestID
	}
	b, err := json.Marshal(p)
	if err != nil {
		panic(err) // strings and numbers only
	}
	return b
}

func (f *failure) toReply(requestID string) *reply {
	return &reply{
		status:     f.Status,
		media:      wire.MediaProblem,
		body:       append(f.marshal(requestID), '\n'),
		applied:    -1,
		retryAfter: f.retryAfter,
		header:     f.header,
	}
}

// write sends the reply, without the body if isHead is true.
func (p *reply) write(w http.ResponseWriter, isHead bool) {
	h := w.Header()
	h.Set("Content-Type", p.media)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	if p.stream == nil {
		h.Set("Content-Length", strconv.Itoa(len(p.body)))
	}
	if p.applied >= 0 {
		h.Set(wire.HeaderApplied, strconv.FormatInt(p.applied, 10))
	}
	if p.first > 0 {
		h.Set(wire.HeaderFirstEntry, strconv.FormatInt(p.first, 10))
	}
	if p.generation != "" {
		h.Set(wire.HeaderGeneration, p.generation)
	}
	if p.retryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(int(math.Ceil(p.retryAfter.Seconds()))))
	}

	for name, value := range p.header {
		h.Set(name, value)
	}

	w.WriteHeader(p.status)
	if !isHead {
		// An error means that the client has disconnected.
		_, _ = w.Write(p.body) //nolint:gosec // the content type is set, and browsers may not guess another one
	}
}
