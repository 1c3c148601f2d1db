package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"runtime/debug"
	"sync"
	"time"

	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/sdk/wire"
)

// An SDK puts the proofs of unrelated callers into one request. With [wire.PreferIndependent], each line is a
// submission of its own, and is answered when it is decided. So none waits for another's analysis, or shares its
// refusal.

// resultsGatherMax is how long a result waits for others, to share a write with them.
const resultsGatherMax = 2 * time.Millisecond

// independentBatch is a request whose lines are being decided.
type independentBatch struct {
	server  *Server
	request *http.Request
	waits   bool // for attestation

	results   []ProofResult
	decided   chan int // the index of each line, once its result is set
	remaining int      // lines that are not answered yet
}

// submitIndependently starts to submit the lines of a small body. Its reply streams their results.
func (s *Server) submitIndependently(r *http.Request, waits bool) (*reply, error) {
	if r.ContentLength > wire.IndependentBytesMax {
		return nil, failf(http.StatusRequestEntityTooLarge, "A batch of independent lines is limited to %d bytes.",
			wire.IndependentBytesMax)
	}

	body, release, err := s.readBody(r, wire.IndependentBytesMax)
	if err != nil {
		return nil, err
	}
	defer release() // a body of this size reserves nothing

	r, lines, results, err := s.checkLines(r, body)
	if err != nil {
		return nil, err
	}
	releaseSlot, err := s.requests.acquire(r.Context(), 1)
	if err != nil {
		return nil, err
	}

	batch := &independentBatch{
		server: s, request: r, waits: waits,
		results: results, decided: make(chan int, len(lines)), remaining: len(lines),
	}
	batch.start(lines, releaseSlot)

	rep := &reply{status: http.StatusOK, media: wire.MediaNDJSON, body: batch.nextLines(), applied: -1}
	rep.header = map[string]string{
		wire.HeaderPreferenceApplied: wire.PreferIndependent,
		"X-Accel-Buffering":          "no", // or a proxy would hold each line until the last
	}
	if batch.remaining > 0 {
		rep.stream = batch.stream
	}
	return rep, nil
}

// start decides each line on its own goroutine. It calls releaseSlot when all are committed or refused, so that waiting
// clients block no other proofs.
func (b *independentBatch) start(lines [][]byte, releaseSlot func()) {
	// All lines count as one waiting client. If there are too many of those, the receipts stay committed.
	releaseWait := func() {}
	if b.waits {
		release, err := b.server.waits.acquire(b.request.Context())
		if b.waits = err == nil; b.waits {
			releaseWait = release
		}
	}

	ctx, cancel := progress.WithTimeout(b.request.Context(), requestTimeout)
	var submitting, deciding sync.WaitGroup
	submitting.Add(len(lines))
	for i, line := range lines {
		deciding.Go(func() { b.decide(ctx, i, line, sync.OnceFunc(submitting.Done)) })
	}

	go func() {
		submitting.Wait()
		cancel()
		releaseSlot()
		deciding.Wait()
		releaseWait()
	}()
}

// decide submits a line, unless its checks have failed, and then calls submitted.
func (b *independentBatch) decide(ctx context.Context, index int, line []byte, submitted func()) {
	result := &b.results[index]
	defer func() {
		// The handler recovers only on its own goroutine.
		if cause := recover(); cause != nil {
			b.server.metrics.panics.Inc()
			*result = ProofResult{Err: internalFailure(fmt.Errorf("panic: %v\n%s", cause, debug.Stack()))}
		}

		submitted()
		b.server.metrics.observeProof(*result)
		b.decided <- index
	}()

	if result.Err == nil {
		decided, err := b.server.submitToBackend(ctx, [][]byte{line})
		if result.Err = err; err == nil {
			*result = decided[0]
		}
	}

	submitted()
	if b.waits {
		b.server.awaitAttestedInSlot(b.request.Context(), []ProofResult{*result})
	}
}

// nextLines waits for at least one result, and returns each as the line [INDEX,RETRY_AFTER,RESULT].
func (b *independentBatch) nextLines() []byte {
	indexes := b.gather()
	b.remaining -= len(indexes)

	lines := bytes.NewBuffer(make([]byte, 0, len(indexes)*receiptTypicalBytes))
	packed := prefers(b.request, wire.PreferPacked)
	for _, index := range indexes {
		result := b.server.inPublicForm(b.results[index])
		var retryAfter time.Duration
		if result.Err != nil {
			retryAfter = toFailure(result.Err).retryAfter
		}

		fmt.Fprintf(lines, "[%d,%.0f,", index, math.Ceil(retryAfter.Seconds()))
		b.server.writeResultLine(b.request.Context(), lines, result, packed)
		lines.Truncate(lines.Len() - len("\n"))
		lines.WriteString("]\n")
	}
	return lines.Bytes()
}

// gather waits for one decided line, and then up to [resultsGatherMax] for more. It returns their indexes.
func (b *independentBatch) gather() []int {
	indexes := []int{<-b.decided}
	timeout := time.NewTimer(resultsGatherMax)
	defer timeout.Stop()

	for len(indexes) < b.remaining {
		select {
		case index := <-b.decided:
			indexes = append(indexes, index)
		case <-timeout.C:
			for range len(b.decided) {
				indexes = append(indexes, <-b.decided)
			}
			return indexes
		}
	}
	return indexes
}

// stream writes the remaining results. After an error, the client lacks some, and sends those proofs again.
func (b *independentBatch) stream(to io.Writer, flush func() error) {
	for b.remaining > 0 && flush() == nil {
		if _, err := to.Write(b.nextLines()); err != nil {
			return
		}
	}
}
