package client

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// requestBytesMax limits the size of one request of SubmitAll. It is half of what a node accepts, so that one
// slow line delays fewer others.
const requestBytesMax = wire.BatchBytesMax / 2

// lineRoundsMax is how often SubmitAll repeats lines that a node did not decide.
const lineRoundsMax = 8

// Submit submits a signed envelope, with or without attachments (see [Proof.Submission]). If the region denies the
// proof, Submit returns a receipt and a nil error; check the Err method of [outcome.Receipt].
//
// An error means that no decision was reached or that the node rejected the request with a [*wire.Problem]. It matches
// [ErrOtherProof] if the receipt is for a different proof. It is always safe to resubmit the same envelope.
//
// Concurrent calls are batched into shared requests, which can delay them by up to 20 ms. A single call is never
// delayed. Each call has its own result, context, and retries. See also [Config.HTTPClient].
func (c *Client) Submit(ctx context.Context, envelope []byte) (*outcome.Receipt, error) {
	r := c.proofsRequest(wire.MediaJSON, envelope)
	r.canShare = true
	return c.postProof(ctx, r, envelope)
}

// proofsRequest returns the request that submits body, which is one proof as JSON or several as NDJSON.
func (c *Client) proofsRequest(media string, body []byte) request {
	r := request{method: http.MethodPost, path: "/v1/proofs", contentType: media, body: body, prefer: wire.PreferPacked}
	if c.cfg.WaitAttested {
		r.query = query("wait", outcome.FinalityAttested)
	}
	return r
}

// Adopt submits a federation document in canonical form, along with the signed envelope that adopts it. It returns the
// same errors as [Client.Submit] and is also safe to retry.
func (c *Client) Adopt(ctx context.Context, document, envelope []byte) (*outcome.Receipt, error) {
	body, err := json.Marshal(wire.Adoption{Document: document, Proof: envelope})
	if err != nil {
		return nil, fmt.Errorf("submit adoption: federation document or envelope is not valid JSON: %w", err)
	}

	r := request{method: http.MethodPost, path: "/v1/federation/adoptions", contentType: wire.MediaJSON, body: body}
	return c.postProof(ctx, r, envelope)
}

// ErrOtherProof indicates that a response refers to a different proof than the one submitted. The outcome of the
// submitted proof is unknown; resubmit it to another node.
var ErrOtherProof = errors.New("received a response for a different proof: the node or a proxy is misbehaving")

// checkReceiptMatches returns [ErrOtherProof] if the receipt is not for the submitted proof.
func checkReceiptMatches(r *outcome.Receipt, submission []byte) error {
	digest, ok := attachment.JoinedDigest(submission)
	if ok && r.Digest == hex.EncodeToString(digest[:]) {
		return nil
	}

	// The fast path above assumes the canonical form. Parse the submission in case it has another.
	env, err := attachment.Envelope(submission, pci.Inspect)
	if err != nil {
		return nil //nolint:nilerr // an invalid envelope has no digest; its receipt says that it was refused
	}

	digest = env.Digest()
	return checkDigest(r, hex.EncodeToString(digest[:]))
}

// checkDigest returns [ErrOtherProof] unless the receipt has the given digest. A denial without a ledger entry may omit
// the digest.
func checkDigest(r *outcome.Receipt, digest string) error {
	unnamedRefusal := r.Digest == "" && r.Index == nil && !r.Accepted()
	if r.Digest == digest || unnamedRefusal {
		return nil
	}
	return fmt.Errorf("%w: got digest %.64q, expected %s", ErrOtherProof, r.Digest, digest)
}

// postProof sends a request whose body is or contains envelope, and returns the receipt after checking that it is for
// that envelope.
func (c *Client) postProof(ctx context.Context, req request, envelope []byte) (*outcome.Receipt, error) {
	resp, err := c.do(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("submit proof: %w", err)
	}

	r := resp.receipt() // a refusal has one too, whatever its status
	if r == nil {
		err = resp.checkMediaType(wire.MediaJSON)
		if err == nil {
			err = errors.New("the response is not a receipt: is this the address of a bizra node?")
		}
	} else {
		err = checkReceiptMatches(r, envelope)
	}

	if err != nil {
		return nil, fmt.Errorf("submit proof: %w", err)
	}
	return r, nil
}

// SubmitAll submits signed envelopes in order, up to [wire.BatchLinesMax] per request, and returns their outcomes in
// the same order. It retries undecided proofs, along with later steps whose parent was missing as a result. If a proof
// remains undecided, the steps after it are undecided too, even though their receipts report REJECT_STATE_MISMATCH. Use
// a [Chain] to distinguish these cases.
//
// On error, SubmitAll also returns the outcomes of earlier requests, and it is safe to resubmit all envelopes. It
// returns the same errors as [Client.Submit], and a single envelope shares a request in the same way.
func (c *Client) SubmitAll(ctx context.Context, envelopes [][]byte) ([]wire.ProofResult, error) {
	outcomes := make([]wire.ProofResult, 0, len(envelopes))
	for len(envelopes) > 0 {
		n := linesThatFit(envelopes)
		part, err := c.submitLines(ctx, envelopes[:n])
		if err != nil {
			return outcomes, fmt.Errorf("submit proofs %d to %d: %w", len(outcomes)+1, len(outcomes)+n, err)
		}

		outcomes = append(outcomes, part...)
		envelopes = envelopes[n:]
	}

	return outcomes, nil
}

// linesThatFit returns how many of the leading envelopes fit in one request. The first one always fits.
func linesThatFit(envelopes [][]byte) int {
	size := 0
	for i, envelope := range envelopes {
		tooLong := i > 0 && size+len(envelope) >= requestBytesMax
		if i == wire.BatchLinesMax || tooLong {
			return i
		}
		size += len(envelope) + 1
	}
	return len(envelopes)
}

// submitLines submits envelopes that fit in one request, and returns a result for each. It resends undecided ones with
// backoff, up to lineRoundsMax times.
func (c *Client) submitLines(ctx context.Context, envelopes [][]byte) ([]wire.ProofResult, error) {
	outcomes := make([]wire.ProofResult, len(envelopes))
	pending := make([]int, 0, len(envelopes))
	lines := make([][]byte, len(envelopes))
	for i, e := range envelopes {
		lines[i], outcomes[i].Problem = compactToLine(e)
		if outcomes[i].Problem == nil {
			pending = append(pending, i)
		}
	}

	for round := 0; len(pending) > 0; round++ {
		var err error
		pending, err = c.submitRound(ctx, lines, pending, outcomes)
		if err != nil {
			return nil, err
		}

		if len(pending) == 0 || round >= min(lineRoundsMax, c.cfg.RetriesMax) {
			break
		}
		if err := periodic.Sleep(ctx, c.backoff(round)); err != nil {
			return nil, err
		}
	}

	return outcomes, nil
}

// submitRound sends the lines whose indexes are in pending, and stores their results in outcomes. It returns the
// indexes to retry.
func (c *Client) submitRound(
	ctx context.Context, lines [][]byte, pending []int, outcomes []wire.ProofResult,
) ([]int, error) {
	sent := make([][]byte, len(pending)+1) // one more, so that the last line ends with a break too
	for k, i := range pending {
		sent[k] = lines[i]
	}

	results, err := c.postLines(ctx, bytes.Join(sent, []byte{'\n'}), len(pending))
	if err != nil {
		return nil, err
	}

	var retry []int
	for k, i := range pending {
		result := results[k]
		if result.Receipt != nil {
			if err := checkReceiptMatches(result.Receipt, lines[i]); err != nil {
				return nil, fmt.Errorf("response line %d: %w", k+1, err)
			}
		}
		outcomes[i] = result

		// A step may have missed its parent only because an earlier line is undecided.
		undecided := result.Problem != nil && result.Problem.Temporary()
		missedParent := len(retry) > 0 && isParentNotTip(result)
		if undecided || missedParent {
			retry = append(retry, i)
		}
	}
	return retry, nil
}

// postLines posts an NDJSON body of count proofs, and decodes the response, which must have one result for each.
func (c *Client) postLines(ctx context.Context, body []byte, count int) ([]wire.ProofResult, error) {
	r := c.proofsRequest(wire.MediaNDJSON, body)
	r.canShare = count == 1
	resp, err := c.do(ctx, r)
	if err == nil && resp.isLine {
		return []wire.ProofResult{resp.decoded}, nil
	}
	if err == nil {
		err = resp.checkMediaType(wire.MediaNDJSON)
	}
	if err != nil {
		return nil, err
	}

	outcomes := make([]wire.ProofResult, 0, count)
	for line := range bytes.Lines(resp.body) {
		var o wire.ProofResult
		if err := o.UnmarshalJSON(line); err != nil {
			return nil, fmt.Errorf("response line %d: %w", len(outcomes)+1, err)
		}
		outcomes = append(outcomes, o)
	}

	if len(outcomes) != count {
		return nil, fmt.Errorf("the response has %d lines for %d proofs", len(outcomes), count)
	}
	return outcomes, nil
}

// compactToLine returns an envelope as one NDJSON line. If it is blank or has line breaks, it must be valid JSON,
// because otherwise it could shift the results of other proofs.
func compactToLine(envelope []byte) ([]byte, *wire.Problem) {
	hasBreak := bytes.IndexByte(envelope, '\n') >= 0 || bytes.IndexByte(envelope, '\r') >= 0
	if !hasBreak && len(bytes.TrimSpace(envelope)) > 0 {
		return envelope, nil
	}
	var b bytes.Buffer
	if err := json.Compact(&b, envelope); err != nil {
		return nil, badRequest("the envelope is not valid JSON: " + err.Error())
	}
	return b.Bytes(), nil
}

// badRequest returns the problem for a proof that the client rejects without sending it.
func badRequest(detail string) *wire.Problem {
	return &wire.Problem{
		Type: "about:blank", Title: http.StatusText(http.StatusBadRequest), Status: http.StatusBadRequest,
		Detail: detail, Code: new(pci.RejectSchema), Name: pci.RejectSchema.String(),
	}
}
