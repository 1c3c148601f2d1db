package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"strings"
	"time"

	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// submit handles POST /v1/proofs. It accepts one proof as JSON, or up to [wire.BatchLinesMax] proofs as NDJSON, and
// responds with their receipts. With wait=attested, it first waits briefly for a certificate.
func (s *Server) submit(r *http.Request, a args) (*reply, error) {
	media, err := bodyMediaType(r)
	if err != nil {
		return nil, err
	}

	waitsForAttestation := a[waitParam] == outcome.FinalityAttested
	if waitsForAttestation {
		r = r.WithContext(submit.WithWaitingClient(r.Context()))
	}

	if media == wire.MediaNDJSON && prefers(r, wire.PreferIndependent) {
		return s.submitIndependently(r, waitsForAttestation)
	}

	results, err := s.submitTraced(r, media)
	if err != nil {
		return nil, err
	}

	// The request has released its body and its slot by now, so waiting clients block no other proofs.
	if waitsForAttestation {
		s.awaitAttested(r.Context(), results)
	}

	if media == wire.MediaNDJSON {
		return s.linesReply(r, results), nil
	}
	return receiptReply(results[0].Receipt, prefers(r, wire.PreferPacked))
}

// submitTraced is [Server.submitBody] in a span, if tracing is enabled and the request has a valid trace header.
func (s *Server) submitTraced(r *http.Request, media string) ([]ProofResult, error) {
	if s.cfg.Traces == nil {
		return s.submitBody(r, media)
	}

	parent := trace.Parse(r.Header.Get(trace.Header))
	if !parent.IsValid() {
		return s.submitBody(r, media)
	}

	span := s.cfg.Traces.Begin(parent, "POST /v1/proofs", oteltrace.WithSpanKind(oteltrace.SpanKindServer))
	results, err := s.submitBody(r.WithContext(oteltrace.ContextWithSpan(r.Context(), span)), media)
	trace.End(span, err)
	return results, err
}

// submitBody reads the request's body and submits the proofs in it. It returns one result for each proof.
func (s *Server) submitBody(r *http.Request, media string) ([]ProofResult, error) {
	limit := int64(wire.ProofBytesMax)
	if media == wire.MediaNDJSON {
		limit = wire.BatchBytesMax
	}

	body, release, err := s.readBody(r, limit)
	if err != nil {
		return nil, err
	}
	defer release()

	if media == wire.MediaNDJSON {
		return s.submitLines(r, body)
	}

	receipt, err := s.submitOne(r, body)
	result := s.inPublicForm(ProofResult{Receipt: receipt, Err: err})
	return []ProofResult{result}, result.Err
}

// inPublicForm gives each kind of error one shape, whichever check has found it. A denied proof gets a receipt, and a
// proof without a decision gets a problem document.
func (s *Server) inPublicForm(result ProofResult) ProofResult {
	if receipt := result.Receipt; receipt != nil && receipt.Code == pci.RejectInternalError && receipt.Index == nil {
		return ProofResult{Err: internalFailure(receipt.Err())}
	}

	if reject, isDenied := errors.AsType[*pci.Reject](result.Err); isDenied && reject.Code != pci.RejectInternalError {
		_, region, _ := strings.Cut(s.cfg.OriginLine, "/")
		refusal := fsm.Receipt{Code: reject.Code, Reason: reject.Detail, Region: region}
		receipt := refusal.Public(0)
		receipt.Message = cmp.Or(reject.Detail, receipt.Message)
		return ProofResult{Receipt: receipt}
	}
	return result
}

// bodyMediaType returns the body's media type: JSON, which is the default, or NDJSON. It returns status 415 for any
// other type, charset or content encoding.
func bodyMediaType(r *http.Request) (string, error) {
	if enc := r.Header.Get("Content-Encoding"); enc != "" && !strings.EqualFold(enc, "identity") {
		return "", failf(http.StatusUnsupportedMediaType,
			"Content-Encoding %q is not supported; send the body without compression.",
			format.Truncate(enc, 32))
	}

	given := r.Header.Values("Content-Type")
	blank := len(given) == 1 && given[0] == ""
	if len(given) == 0 || blank {
		return wire.MediaJSON, nil
	}

	media, parameters, err := mime.ParseMediaType(given[0])
	charset, hasCharset := parameters["charset"]
	switch {
	case err != nil || len(given) > 1:
	case hasCharset && !strings.EqualFold(charset, "utf-8"):
		return "", failf(http.StatusUnsupportedMediaType, "Charset %q is not supported; proofs must be UTF-8.",
			format.Truncate(charset, 32))
	case media == wire.MediaJSON, media == wire.MediaNDJSON:
		return media, nil
	}

	return "", failf(http.StatusUnsupportedMediaType,
		"Content-Type %q is not supported; send one proof as %s, or multiple proofs, one per line, as %s (curl: "+
			"-H 'Content-Type: %s' --data-binary @FILE).",
		format.Truncate(strings.Join(given, ", "), 64), wire.MediaJSON, wire.MediaNDJSON, wire.MediaNDJSON)
}

// readObject is [Server.readBody] for a body that must have the JSON media type. name says what it contains, for the
// error message.
func (s *Server) readObject(r *http.Request, name string, limit int64) (body []byte, release func(), err error) {
	media, err := bodyMediaType(r)
	if err == nil && media != wire.MediaJSON {
		err = failf(http.StatusUnsupportedMediaType, "Send one %s as a JSON object with Content-Type %s.",
			name, wire.MediaJSON)
	}
	if err != nil {
		return nil, nil, err
	}
	return s.readBody(r, limit)
}

const (
	firstReadBytes = 8 << 10
	// freeBodyBytes of each body do not count against [Config.BodiesBytesMax]; the limit on connections bounds them.
	// Any envelope fits, so no number of unfinished uploads can block a single proof.
	freeBodyBytes = 64 << 10
)

// readBody reads a body of at most limit bytes. It reserves memory as the bytes arrive, so a client that announces a
// large body and sends nothing uses none. The caller must call release.
func (s *Server) readBody(r *http.Request, limit int64) (body []byte, release func(), err error) {
	if r.ContentLength > limit {
		return nil, nil, bodyTooLargeFailure(limit)
	}

	reserved := int64(freeBodyBytes)
	var releases []func()
	releaseAll := func() {
		for _, release := range releases {
			release()
		}
	}

	defer func() {
		if err != nil {
			releaseAll()
		}
	}()

	for {
		if len(body) == cap(body) {
			grown := nextCapacity(int64(len(body)), r.ContentLength, limit)
			if grown > reserved {
				release, err := s.bodies.acquire(r.Context(), grown-reserved)
				if err != nil {
					return nil, nil, err
				}
				releases = append(releases, release)
				reserved = grown
			}

			body = append(make([]byte, 0, grown), body...)
		}

		// While the server waits for the client, the connection counts as idle, so that a stalled upload can be
		// evicted.
		netutil.MarkReceiving(r)
		n, err := r.Body.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		switch {
		case int64(len(body)) > limit:
			return nil, nil, bodyTooLargeFailure(limit)
		case errors.Is(err, io.EOF):
			netutil.MarkBusy(r)
			return body, releaseAll, nil
		case err != nil:
			return nil, nil, bodyReadFailure(err)
		}
	}
}

// nextCapacity returns the new capacity of a full body buffer, in bytes. It is at most limit+1, so that an oversized
// body is detected. contentLength is -1 if it is unknown.
func nextCapacity(size, contentLength, limit int64) int64 {
	grown := min(max(2*size, firstReadBytes), limit+1)
	if size > 0 {
		grown = max(grown, min(freeBodyBytes, limit+1)) // saves copies, and these bytes need no reservation
	}
	if contentLength >= size {
		grown = min(grown, contentLength+1) // one more byte to detect the end
	}
	return grown
}

func bodyTooLargeFailure(limit int64) *failure {
	return failf(http.StatusRequestEntityTooLarge,
		"The request body exceeds %d bytes. An envelope and its attachments are limited to %d bytes, and a batch "+
			"is limited to %d proofs and %d bytes. Split it into multiple requests.",
		limit, attachment.SubmissionBytesMax, wire.BatchLinesMax, wire.BatchBytesMax)
}

// bodyReadFailure returns status 408 if reading the body timed out, and otherwise 400.
func bodyReadFailure(err error) *failure {
	if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
		f := failf(http.StatusRequestTimeout, "Timed out reading the request body. Retry the request.")
		f.cause = err
		return f
	}
	f := failf(http.StatusBadRequest, "The request body is incomplete. Retry the request.")
	f.cause = err
	return f
}

// trimSpace removes white space around a JSON value, which tools such as echo add. It does not count toward the
// envelope's size.
func trimSpace(b []byte) []byte { return bytes.Trim(b, " \t\r\n") }

// submitOne checks a single proof for plaintext credentials and for the sender's role, submits it, and returns its
// receipt.
func (s *Server) submitOne(r *http.Request, body []byte) (*outcome.Receipt, error) {
	envelope := trimSpace(body)
	if len(envelope) == 0 {
		return nil, pci.Rejectf(pci.RejectSchema, "The body is empty: send one envelope as JSON.")
	}
	if err := checkSecrets(envelope); err != nil {
		return nil, err
	}

	r, err := s.checkSender(r, envelope)
	if err != nil {
		return nil, err
	}

	return s.submitInSlot(r.Context(), func(ctx context.Context) (*outcome.Receipt, error) {
		results, err := s.submitToBackend(ctx, [][]byte{envelope})
		if err != nil {
			return nil, err
		}
		return results[0].Receipt, results[0].Err
	})
}

// submitInSlot calls send, which submits one proof, in a request slot. It counts the result in the metrics.
func (s *Server) submitInSlot(
	ctx context.Context, send func(context.Context) (*outcome.Receipt, error),
) (*outcome.Receipt, error) {
	var receipt *outcome.Receipt
	_, err := s.runInSlot(ctx, func(ctx context.Context) (_ *reply, err error) {
		receipt, err = send(ctx)
		if err == nil && receipt == nil {
			err = errors.New("the backend returned no outcome")
		}
		return nil, err
	})
	s.metrics.observeProof(ProofResult{receipt, err})
	return receipt, err
}

// receiptReply returns the reply for a single receipt, with the HTTP status of the receipt's code.
func receiptReply(receipt *outcome.Receipt, packed bool) (*reply, error) {
	var body bytes.Buffer
	if err := writeReceipt(&body, receipt, packed); err != nil {
		return nil, err
	}

	rep := &reply{status: receipt.Code.HTTPStatus(), media: wire.MediaJSON, body: body.Bytes(), applied: -1}
	if receipt.Code == pci.RejectRateLimited {
		rep.retryAfter = rateLimitRetryAfter(receipt, time.Now())
	}
	return rep, nil
}

// submitAdoption handles POST /v1/federation/adoptions. It submits a federation document with the operator's proof that
// adopts it.
func (s *Server) submitAdoption(r *http.Request, _ args) (*reply, error) {
	body, release, err := s.readObject(r, "adoption", wire.AdoptionBytesMax)
	if err != nil {
		return nil, err
	}
	defer release()

	receipt, err := s.adopt(r, body)
	result := s.inPublicForm(ProofResult{Receipt: receipt, Err: err})
	if result.Err != nil {
		return nil, result.Err
	}
	return receiptReply(result.Receipt, false)
}

func (s *Server) adopt(r *http.Request, body []byte) (*outcome.Receipt, error) {
	envelope, document, err := parseAdoption(body)
	if err != nil {
		return nil, err
	}

	sender := principalOf(r)
	if !sender.IsOnPrivateSocket() {
		// A decoding error can be ignored, because the queue decodes the proof in the same way and then rejects it.
		if proof, err := submit.DecodedFrom(r.Context()).Add(envelope); err == nil {
			if reject := checkNotRestart(proof); reject != nil {
				return nil, reject
			}
		}
	}

	sender.ForwardToken()
	return s.submitInSlot(r.Context(), func(ctx context.Context) (*outcome.Receipt, error) {
		return s.backend.Adopt(ctx, envelope, document)
	})
}

// parseAdoption splits an adoption into its proof and its federation document, both in canonical form. An error is a
// [*pci.Reject].
func parseAdoption(body []byte) (envelope, document []byte, err error) {
	v, err := pci.Parse(body, pci.Limits{BytesMax: wire.AdoptionBytesMax, DepthMax: pci.DepthMax + 1})
	if err != nil {
		return nil, nil, err
	}

	o := pci.ReadObject(v)
	proof, hasProof := o.Any("proof")
	doc, hasDocument := o.Any("document")
	if !hasProof || !hasDocument || proof.Kind() != pci.ObjectKind || doc.Kind() != pci.ObjectKind {
		o.Failf(`an adoption is {"document": …, "proof": …}: ` +
			`the federation document and the envelope that adopts it, both objects`)
	}
	if err := o.Done(); err != nil {
		return nil, nil, err
	}

	document = doc.AppendCanonical(nil)
	if len(document) > wire.DocumentBytesMax {
		return nil, nil, pci.Rejectf(pci.RejectSchema,
			"the federation document is %d bytes, which exceeds the limit of %d",
			len(document), wire.DocumentBytesMax)
	}
	return proof.AppendCanonical(nil), document, nil
}

// rateLimitRetryAfter returns how long a sender should wait after a RATE_LIMITED receipt: until the agent's limit ends,
// if the receipt says when, or else until the next minute.
func rateLimitRetryAfter(r *outcome.Receipt, now time.Time) time.Duration {
	if r.Agent == nil || r.Agent.Until == 0 {
		return untilNextMinute(now)
	}
	return positiveOrSecond(r.Agent.Until.Time().Sub(now))
}

// submitToBackend submits envelopes, and makes sure that each has a receipt or an error.
func (s *Server) submitToBackend(ctx context.Context, raw [][]byte) ([]ProofResult, error) {
	results, err := s.backend.Submit(ctx, raw)
	if err != nil {
		return nil, fmt.Errorf("submit %d proofs: %w", len(raw), err)
	}
	if len(results) != len(raw) {
		return nil, fmt.Errorf("submit %d proofs: the backend returned %d outcomes", len(raw), len(results))
	}

	var repeated []*outcome.Receipt
	for i := range results {
		switch receipt := results[i].Receipt; {
		case results[i].Err == nil && receipt == nil:
			results[i].Err = fmt.Errorf("submit %d proofs: no outcome for number %d", len(raw), i)
		case receipt != nil && receipt.Repeated && receipt.Index != nil:
			repeated = append(repeated, receipt)
		}
	}

	// A resent proof gets its original receipt, whose entry may be attested by now.
	s.markAttestedReceipts(ctx, repeated)
	return results, nil
}

// splitLines returns the lines of an NDJSON body without line breaks, and without an empty last line.
func splitLines(body []byte) [][]byte {
	lines := bytes.Split(body, []byte{'\n'})
	for i := range lines {
		lines[i] = trimSpace(lines[i])
	}
	if len(lines[len(lines)-1]) == 0 {
		lines = lines[:len(lines)-1]
	}
	return lines
}

// checkLine rejects a line of a batch that is empty, is too long, or contains a plaintext credential.
func checkLine(line []byte) error {
	switch {
	case len(line) == 0:
		return pci.Rejectf(pci.RejectSchema, "The line is empty: each line must contain one envelope.")
	case len(line) > attachment.SubmissionBytesMax:
		return pci.Rejectf(pci.RejectSchema, "The line is %d bytes, but an envelope and its attachments are "+
			"limited to %d.",
			len(line), attachment.SubmissionBytesMax)
	}

	if err := checkSecrets(line); err != nil { // a nil *pci.Reject is not a nil error
		return err
	}
	return nil
}

// checkSecrets rejects a proof that contains a plaintext credential, because every region would store it permanently.
func checkSecrets(envelope []byte) *pci.Reject {
	if found := secret.Find(string(envelope)); len(found) > 0 {
		return pci.Rejectf(pci.RejectSchema,
			"The proof contains a plaintext credential (%s), which the region would store forever. "+
				"Remove it, or send its digest instead.",
			found[0].Kind)
	}
	if field, argument := findPassword(envelope); argument != "" {
		return pci.Rejectf(pci.RejectSchema, "The argument %.80q of the %s contains a password, which the region's "+
			`readers would see. Remove the argument, or send "..." as its value.`, argument, field)
	}
	return nil
}

// findPassword searches the input and the request of a valid submission. argument is "" if neither has a password.
func findPassword(submission []byte) (field, argument string) {
	if !secret.MentionsPassword(string(submission)) { // spares most proofs a second decoding
		return "", ""
	}
	envelope, attachments, err := attachment.Open(submission)
	if err != nil {
		return "", ""
	}

	for _, field := range []string{"input", "request"} {
		value := envelope.Payload.Data.At(field)
		text := value.Canonical()
		if attached := attachment.Find(attachments, value); attached != nil {
			text = attached.Text
		}
		if argument := secret.FindPassword(text); argument != "" {
			return field, argument
		}
	}
	return "", ""
}

// checkLines splits a batch, and returns the error of each line that must not be submitted. The caller must go on with
// the returned request.
func (s *Server) checkLines(r *http.Request, body []byte) (*http.Request, [][]byte, []ProofResult, error) {
	// Count before splitting, which allocates for every line.
	if n := bytes.Count(body, []byte{'\n'}); n > wire.BatchLinesMax+1 {
		return r, nil, nil, tooManyLinesFailure(n)
	}

	lines := splitLines(body)
	if len(lines) > wire.BatchLinesMax {
		return r, nil, nil, tooManyLinesFailure(len(lines))
	}
	if len(lines) == 0 {
		return r, nil, nil, failf(http.StatusBadRequest, "The body is empty: send one envelope per line.")
	}

	results := make([]ProofResult, len(lines))
	for i, line := range lines {
		results[i].Err = checkLine(line)
		if results[i].Err == nil {
			r, results[i].Err = s.checkSender(r, line)
		}
	}
	return r, lines, results, nil
}

// submitLines submits a batch with one envelope per line, and returns one result per line, in the same order. An
// invalid line fails on its own, and the others are still submitted.
func (s *Server) submitLines(r *http.Request, body []byte) ([]ProofResult, error) {
	r, lines, results, err := s.checkLines(r, body)
	if err != nil {
		return nil, err
	}

	var validLines [][]byte
	var lineIndexes []int // for each of validLines, its index in lines
	for i, line := range lines {
		if results[i].Err == nil {
			validLines = append(validLines, line)
			lineIndexes = append(lineIndexes, i)
		}
	}

	if len(validLines) > 0 {
		_, err := s.runInSlot(r.Context(), func(ctx context.Context) (*reply, error) {
			decided, err := s.submitToBackend(ctx, validLines)
			for k := range decided {
				results[lineIndexes[k]] = decided[k]
			}
			return nil, err
		})
		if err != nil {
			for range validLines {
				s.metrics.observeProof(ProofResult{Err: err})
			}
			return nil, err
		}
	}

	return results, nil
}

// linesReply returns the NDJSON reply for a batch, and counts its results in the metrics. The status is always 200,
// because each line has its own result.
func (s *Server) linesReply(r *http.Request, results []ProofResult) *reply {
	b := bytes.NewBuffer(make([]byte, 0, len(results)*receiptTypicalBytes))
	packed := prefers(r, wire.PreferPacked)
	for _, o := range results {
		s.metrics.observeProof(o)
		s.writeResultLine(r.Context(), b, s.inPublicForm(o), packed)
	}

	return &reply{status: http.StatusOK, media: wire.MediaNDJSON, body: b.Bytes(), applied: -1}
}

func tooManyLinesFailure(n int) *failure {
	return failf(http.StatusRequestEntityTooLarge,
		"The body has %d lines, which exceeds the limit of %d. Split it into multiple requests.",
		n, wire.BatchLinesMax)
}

const receiptTypicalBytes = 768

// prefers reports whether a request has a preference. Unknown ones are ignored, as RFC 7240 asks.
func prefers(r *http.Request, wanted string) bool {
	for _, header := range r.Header.Values(wire.HeaderPrefer) {
		for preference := range strings.SplitSeq(header, ",") {
			if strings.TrimSpace(preference) == wanted {
				return true
			}
		}
	}
	return false
}

// writeReceipt writes a receipt as one line. It uses the packed form if the client prefers that and the receipt allows
// it.
func writeReceipt(b *bytes.Buffer, receipt *outcome.Receipt, packed bool) error {
	if !packed || !wire.CanPack(receipt) {
		return json.NewEncoder(b).Encode(receipt)
	}

	b.Write(wire.AppendPacked(b.AvailableBuffer(), receipt))
	return b.WriteByte('\n')
}

// writeResultLine writes a proof's receipt or problem document as one line. It logs internal errors, whose cause the
// client does not get.
func (s *Server) writeResultLine(ctx context.Context, b *bytes.Buffer, result ProofResult, packed bool) {
	if result.Err == nil {
		result.Err = writeReceipt(b, result.Receipt, packed)
		if result.Err == nil {
			return
		}
	}

	f := toFailure(result.Err)
	if f.Status == http.StatusInternalServerError {
		s.cfg.Log.ErrorContext(ctx, "failed to process a proof in a batch", "cause", result.Err)
	}

	b.Write(f.marshal(""))
	b.WriteByte('\n')
}
