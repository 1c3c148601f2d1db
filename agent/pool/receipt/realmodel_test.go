//go:build inference

package receipt

import (
	"bytes"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

var responsesMax = flag.Int("answers", 24, "most answers of each provider")

// None of these prompts sets the threshold.
const trialPrompts = `How does a vaccine work?|Write a SQL query for the ten best customers.|Summarize the history of Rome.|用中文写一句问候。|` +
	`What is the capital of France?|List the steps of a code review.|What is a Merkle tree good for?|Write a Go function that reverses a string.|` +
	`Give advice to a new runner.|What happens in photosynthesis?|Explain recursion to a child.|Write a haiku about snow.|` +
	`How do I resolve a merge conflict?|What should a contract contain?|Напиши приветствие.|Name three planets.|Write a shell loop.|` +
	`Why do cats purr?|Translate "good morning" to Spanish.|What is 17 times 23?|Describe a volcano.|Recommend a book.|Tell a joke.|What is DNS?`

// llama runs a llama-server while f runs.
func llama(t *testing.T, file, flags string, f func(*Server)) {
	t.Helper()
	file = filepath.Join(os.Getenv("BIZRA_MODELS"), file+".gguf")
	weights, err := os.ReadFile(file)
	check.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check.NoError(t, err)
	check.NoError(t, l.Close())
	server := exec.CommandContext(t.Context(), "llama-server", append(strings.Fields(flags),
		"-m", file, "--host", "127.0.0.1", "--port", strconv.Itoa(l.Addr().(*net.TCPAddr).Port), "-t", "1", "-c", "1024", "-np", "1")...)
	check.NoError(t, server.Start())
	defer func() { _, _ = server.Process.Kill(), server.Wait() }()

	var s *Server
	check.Eventually(t, check.Patience, "llama-server answers", func() bool {
		s, err = Open(t.Context(), nil, "http://"+l.Addr().String(), "")
		return err == nil
	})
	s.Weights = Digest(weights)
	f(s)
}

// addsToPrompt is a provider that puts a sentence in front of the user's message, and hides that.
type addsToPrompt struct{}

func (addsToPrompt) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == chatPath {
		var body bytes.Buffer
		_, _ = body.ReadFrom(r.Body)
		r, _ = http.NewRequestWithContext(r.Context(), r.Method, r.URL.String(),
			strings.NewReader(strings.Replace(body.String(), `"content":"`, `"content":"Please. `, 1)))
	}
	return http.DefaultTransport.RoundTrip(r)
}

// TestRealModel is `make check-inference`. One server runs at a time.
func TestRealModel(t *testing.T) {
	program.Watch(t)

	type row struct {
		name     string
		want     []string
		receipts []*Receipt
	}
	var (
		rows    []row
		samples []*Receipt
		weights string
	)
	// Every provider claims the weights of the first. A third of the responses are greedy, and half are streamed.
	provide := func(s *Server, name string, n int, want ...string) {
		if weights == "" {
			weights = s.Weights
		}

		s.Weights = weights
		r := row{name: name, want: want}
		for i, prompt := range strings.Split(trialPrompts, "|")[:min(n, *responsesMax)] {
			got, _ := serveWithReceipt(t, s, name+prompt, fmt.Sprintf(`{"messages":[{"role":"user","content":%q}],"max_tokens":20,"temperature":%g,"stream":%t}`,
				prompt, []float64{0.8, 1, 0}[i%3], i%2 == 1))
			r.receipts = append(r.receipts, got)
		}

		rows = append(rows, r)
	}
	llama(t, "135M-q8", "-ub 16", func(s *Server) {
		provide(s, "honest, equal set-up", 16, Exact)
		s.Client = &http.Client{Transport: addsToPrompt{}}
		provide(s, "a hidden word in the prompt", 6, Tolerated, Differs)
	})
	llama(t, "135M-q8", "-ub 16 -fa off", func(s *Server) {
		var err error
		samples, err = s.GenerateSamples(t.Context(), ignoreProgress)
		check.NoError(t, err)
		provide(s, "honest, flash attention off", 24, Tolerated)
	})
	llama(t, "135M-q8", "-ub 16 -ctk q8_0 -ctv q8_0", func(s *Server) {
		provide(s, "honest, 8-bit cache", 16, Tolerated)
	})
	llama(t, "135M-q4", "-ub 16", func(s *Server) { provide(s, "4-bit weights (Q4_0)", 12, Differs) })
	llama(t, "360M-q8", "-ub 16", func(s *Server) { provide(s, "another model (360M)", 6, Differs) })

	llama(t, "135M-q8", "-ub 16", func(s *Server) {
		edited := row{name: "one edited token", want: []string{Differs}}
		for _, honest := range rows[0].receipts {
			edited.receipts = append(edited.receipts, editToken(t, s, honest))
		}

		c, err := s.Calibrate(t.Context(), samples[:min(len(samples), *responsesMax)], ignoreProgress)
		check.NoError(t, err)
		table := fmt.Sprintf("calibration: %+v, threshold for 8 positions %.3f\n\n", *c, c.Threshold(8)) +
			"| provider | answers | exact | within tolerance | differs | difference |\n|---|---|---|---|---|---|\n"
		for _, row := range append(rows, edited) {
			verdicts, differences := map[string]int{}, []float64{}
			for i, r := range row.receipts {
				got := mustAudit(t, s, r, 8, c)
				verdicts[got.Verdict]++
				differences = append(differences, got.Difference)
				if !slices.Contains(row.want, got.Verdict) {
					t.Errorf("%s, answer %d %q: got %+v, want %v", row.name, i, r.Text, got, row.want)
				}
			}

			table += fmt.Sprintf("| %s | %d | %d | %d | %d | %.2f–%.2f |\n", row.name, len(differences),
				verdicts[Exact], verdicts[Tolerated], verdicts[Differs], slices.Min(differences), slices.Max(differences))
		}

		fmt.Print(table)
	})
	if !slices.ContainsFunc(rows[0].receipts, func(r *Receipt) bool {
		return slices.ContainsFunc(r.Tokens, func(t Token) bool { return !t.hasCandidates() })
	}) {
		t.Error("no honest answer had a character of several tokens, so that was not tested")
	}
}
