package memoryindex

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/bits"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	pieceBytesMax    = 500 // small models refuse more than 512 tokens
	batchMax         = 16  // memories in one request
	dimensionsMax    = 8192
	responseBytesMax = 32 << 20
	rescored         = 400 // the memories with the most similar signs, whose vectors are read
	batchTimeout     = 2 * time.Minute
	queryTimeout     = 500 * time.Millisecond
	queryPause       = 30 * time.Second // after a failure, searches do not wait for the endpoint
)

// An Endpoint makes vectors as OpenAI's API does. It receives the text of every memory and every query,
// without secrets.
type Endpoint struct {
	URL    string       // such as http://127.0.0.1:8080/v1/embeddings
	Model  string       // when the name changes, all vectors are made again
	Key    string       // optional
	Client *http.Client // optional

	failing atomic.Bool
}

// Failing reports whether the last request to the endpoint failed. e may be nil.
func (e *Endpoint) Failing() bool { return e != nil && e.failing.Load() }

// embed returns a vector of int8 for each text.
func (e *Endpoint) embed(ctx context.Context, timeout time.Duration, texts []string) (_ [][]byte, err error) {
	defer func() { e.failing.Store(err != nil && !errors.Is(err, context.Canceled)) }()

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// A client masks the memories that it stores, but not its queries.
	masked := make([]string, len(texts))
	for i, text := range texts {
		masked[i] = secret.Mask(text)
	}

	body, _ := json.Marshal(map[string]any{"model": e.Model, "input": masked}) // strings cannot fail
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", "application/json")
	if e.Key != "" {
		req.Header.Set("Authorization", "Bearer "+e.Key)
	}

	var client http.Client
	if e.Client != nil {
		client = *e.Client
	}

	// A redirect must not send the texts anywhere else.
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	res, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()

	if res.StatusCode != http.StatusOK {
		// Its body may quote a text, which no log may keep.
		return nil, fmt.Errorf("the endpoint returned status %d", res.StatusCode)
	}
	return decodeVectors(io.LimitReader(res.Body, responseBytesMax), len(texts))
}

// decodeVectors reads a response with n vectors, and scales each to int8.
func decodeVectors(r io.Reader, n int) ([][]byte, error) {
	var response struct {
		Data []struct {
			Index     int       `json:"index"`
			Embedding []float32 `json:"embedding"`
		} `json:"data"`
	}

	errResponse := fmt.Errorf("the endpoint did not return %d vectors of 1 to %d dimensions", n, dimensionsMax)
	if json.NewDecoder(r).Decode(&response) != nil || len(response.Data) != n {
		return nil, errResponse
	}

	vectors := make([][]byte, n)
	for _, d := range response.Data {
		wrongIndex := d.Index < 0 || d.Index >= n || vectors[d.Index] != nil
		wrongSize := len(d.Embedding) == 0 || len(d.Embedding) > dimensionsMax
		if wrongIndex || wrongSize {
			return nil, errResponse
		}
		largest := float64(max(slices.Max(d.Embedding), -slices.Min(d.Embedding), math.SmallestNonzeroFloat32))
		for _, f := range d.Embedding {
			vectors[d.Index] = append(vectors[d.Index], byte(int8(math.Round(127*float64(f)/largest)))) //nolint:gosec // within ±127
		}
	}

	return vectors, nil
}

// splitIntoChunks splits a text into parts that a small model accepts, at spaces if it can.
func splitIntoChunks(text string) (parts []string) {
	for len(text) > pieceBytesMax {
		n := strings.LastIndexAny(text[:pieceBytesMax], " \n") + 1
		if n < pieceBytesMax/2 {
			for n = pieceBytesMax; n > pieceBytesMax-utf8.UTFMax && !utf8.RuneStart(text[n]); {
				n--
			}
		}
		parts = append(parts, text[:n])
		text = text[n:]
	}
	return append(parts, text)
}

// embedQuery returns the vector of a query, or nil if words must suffice.
func (x *Index) embedQuery(ctx context.Context, query string) []byte {
	if x.options.Embed == nil || strings.TrimSpace(query) == "" || time.Now().UnixMilli() < x.retryAt.Load() {
		return nil
	}

	vectors, err := x.options.Embed.embed(ctx, queryTimeout, splitIntoChunks(query)[:1])
	if err == nil {
		return vectors[0]
	} else if ctx.Err() == nil {
		x.retryAt.Store(time.Now().Add(queryPause).UnixMilli())
		x.options.Log.Warn("temporarily falling back to keyword search for memories; check the embedding endpoint",
			"error", err)
	}

	return nil
}

// explainDegraded says why a query's vector, which may be nil, cannot be compared with every row, or returns "".
func (v view) explainDegraded(vector []byte) string {
	if vector == nil {
		return "the embedding endpoint failed or was too slow, so only keywords were matched"
	}

	size := len(signBits(vector))
	lacksVector := func(r *row) bool { return r != nil && (len(r.signs) == 0 || len(r.signs[0]) != size) }
	if slices.ContainsFunc(v.rows, lacksVector) {
		return "some memories have no embeddings yet, so only their keywords were matched"
	}
	return ""
}

// makeVectors makes the vectors of the pending memories until the context ends.
func (x *Index) makeVectors(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; {
		size := batchMax
		if failures > 0 {
			size = 1 // a text that the model refuses must not hold back others
		}

		switch n, err := x.embedPending(ctx, size); {
		case err != nil && ctx.Err() == nil:
			failures++
			if failures == 1 {
				x.options.Log.Warn("new memories have no embeddings yet; check the embedding endpoint", "error", err)
			}
			_ = periodic.Sleep(ctx, periodic.Backoff(time.Second, time.Minute, failures))
		case n > 0:
			failures = 0
		default:
			select {
			case <-x.added:
			case <-ctx.Done():
			}
		}
	}
}

// embedPending makes the vectors of some memories, and returns how many it tried. Those that fail go to the end of the
// queue.
func (x *Index) embedPending(ctx context.Context, size int) (int, error) {
	var batch embedBatch
	err := x.withOpenFile(ctx, func(ctx context.Context) error { return x.takePending(ctx, &batch, size) })
	if batch.rows == nil {
		return 0, err
	}

	if err == nil {
		batch.vectors, err = x.options.Embed.embed(ctx, batchTimeout, batch.texts)
	}

	storeErr := x.withOpenFile(ctx, func(ctx context.Context) error {
		if err != nil {
			retry := slices.DeleteFunc(slices.Clone(batch.rows), x.isGone)
			x.pending = append(x.pending, retry...)
		}
		return x.transact(ctx, func(*Tx) error { return x.storeVectors(ctx, &batch) })
	})
	return len(batch.rows), errors.Join(err, storeErr)
}

// embedBatch is the memories of one request to the endpoint.
type embedBatch struct {
	rows []*row

	// These have one element for each piece of a text.
	owners  []*row
	texts   []string
	vectors [][]byte
}

// takePending moves memories that still need vectors from the queue to the batch, until that has size of them.
func (x *Index) takePending(ctx context.Context, batch *embedBatch, size int) error {
	for len(x.pending) > 0 && len(batch.rows) < size {
		r := x.pending[0]
		x.pending = x.pending[1:]
		if r.dead || r.signs != nil {
			continue
		}

		batch.rows = append(batch.rows, r)
		err := x.read(ctx, `WHERE m.place = ?`, []any{r.place}, func(_ int64, m Memory, _ string) error {
			for _, piece := range splitIntoChunks(m.Text) {
				batch.owners = append(batch.owners, r)
				batch.texts = append(batch.texts, piece)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}

	return nil
}

func (x *Index) storeVectors(ctx context.Context, batch *embedBatch) error {
	for i, vector := range batch.vectors {
		r := batch.owners[i]
		if x.isGone(r) {
			continue
		}

		r.signs = append(r.signs, signBits(vector))
		err := x.exec(ctx, `INSERT INTO vectors VALUES (?, ?, ?)`, r.place, x.options.Embed.Model, vector)
		if err != nil {
			return err
		}
	}

	return nil
}

// isGone reports whether a row's memory was forgotten meanwhile, or the file was read again.
func (x *Index) isGone(r *row) bool {
	return r.dead || x.row(r.place) != r
}

// loadVectors deletes the vectors if another model made them, and reads the signs of those that stay.
func (x *Index) loadVectors(ctx context.Context) error {
	if x.options.Embed == nil {
		return nil
	}

	var place int64
	var vector []byte
	return errors.Join(x.exec(ctx, `DELETE FROM vectors WHERE model != ?`, x.options.Embed.Model),
		x.query(ctx, `SELECT place, vector FROM vectors`, nil, []any{&place, &vector}, func() error {
			if r := x.row(place); r != nil && !r.dead {
				r.signs = append(r.signs, signBits(vector))
			}
			return nil
		}))
}

func signBits(vector []byte) []uint64 {
	s := make([]uint64, (len(vector)+63)/64)
	for i, b := range vector {
		s[i/64] |= uint64(b>>7) << (i % 64)
	}
	return s
}

// scoreByVector returns the cosine of the best piece of each memory whose signs are close to the query's, and 0 for the
// others.
func (x *Index) scoreByVector(ctx context.Context, v view, query []byte) ([]float64, error) {
	scores := make([]float64, len(v.rows))
	wanted := signBits(query)
	for i, r := range v.rows {
		for p := 0; r != nil && p < len(r.signs) && len(r.signs[p]) == len(wanted); p++ {
			equal := 1
			for k, s := range r.signs[p] {
				equal += bits.OnesCount64(^(s ^ wanted[k]))
			}
			scores[i] = max(scores[i], float64(equal))
		}
	}

	places := []int64{}
	at := map[int64]int{}
	for _, i := range v.topK(scores, rescored) {
		places = append(places, v.rows[i].place)
		at[v.rows[i].place] = i
	}

	clear(scores)
	list, _ := json.Marshal(places) // numbers cannot fail
	var place int64
	var vector []byte
	return scores, x.query(ctx, `SELECT place, vector FROM vectors WHERE place IN (SELECT value FROM json_each(?))`,
		[]any{string(list)}, []any{&place, &vector}, func() error {
			if i, ok := at[place]; ok && len(vector) == len(query) {
				scores[i] = max(scores[i],
					dotProduct(query, vector)/math.Sqrt(max(1, dotProduct(query, query)*dotProduct(vector, vector))))
			}
			return nil
		})
}

func dotProduct(a, b []byte) float64 {
	sum := 0
	for i := range a {
		sum += int(int8(a[i])) * int(int8(b[i])) //nolint:gosec // the bytes are int8
	}
	return float64(sum)
}
