package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/test/kit/proc"
)

const (
	requestBytes = 50_000
	answerEvents = 50
	eventPause   = 200 * time.Microsecond // so that each event is read by itself, as those of a model are
	requestPause = 5 * time.Millisecond   // an agent does not ask again at once
	rounds       = 10                     // the systems take turns
)

// serve is the stand-in for a model, or a plain proxy before the one at a URL. It returns only with an error.
func serve(address, backend string) error {
	var h http.Handler = http.HandlerFunc(standIn)
	if to, err := url.Parse(backend); err == nil && backend != "" {
		proxy := httputil.NewSingleHostReverseProxy(to) //nolint:gosec // the benchmark chooses the backend
		h = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			// Otherwise a quick answer closes the body that the proxy still reads.
			_ = http.NewResponseController(w).EnableFullDuplex()
			proxy.ServeHTTP(w, r)
		})
	}
	return (&http.Server{Addr: address, Handler: h, ReadHeaderTimeout: patience}).ListenAndServe()
}

func standIn(w http.ResponseWriter, r *http.Request) {
	// A check of its health.
	if n, _ := io.Copy(io.Discard, r.Body); n < requestBytes/2 {
		fmt.Fprint(w, `{"data":[{"id":"stand-in"}]}`)
		return
	}

	const chunk = `data: {"id":"chatcmpl-1","object":"chat.completion.chunk","created":1,` +
		`"model":"stand-in","choices":[{"index":0,%s}]%s}` + "\n\n"
	w.Header().Set("Content-Type", "text/event-stream")
	for range answerEvents {
		fmt.Fprintf(w, chunk, `"delta":{"content":" token"},"finish_reason":null`, "")
		_ = http.NewResponseController(w).Flush() // the client counts the events

		pauseAfterEvent()
	}

	fmt.Fprintf(w, chunk+"data: [DONE]\n\n", `"delta":{},"finish_reason":"stop"`,
		`,"usage":{"prompt_tokens":12000,"completion_tokens":50,"total_tokens":12050}`)
}

// route is one way to the stand-in.
type route struct {
	name, address, token string
	pid, perRound        int
	micros               float64 // processor time
	phase                        // its waits are those for the first token
}

// request returns a conversation of about requestBytes. Its text is that of our guides: prose, commands and JSON.
func request() ([]byte, error) {
	files, _ := filepath.Glob("../../docs/cluster/*.md") // the pattern is valid
	var messages []map[string]string
	for _, file := range files {
		text, err := os.ReadFile(file) //nolint:gosec // of this repository
		if err != nil {
			return nil, err
		}

		for part := range slices.Chunk(strings.SplitAfter(string(text), "\n"), 12) {
			messages = append(messages, map[string]string{
				"role":    []string{"user", "assistant"}[len(messages)%2],
				"content": strings.Join(part, ""),
			})
			fields := map[string]any{"model": "stand-in", "stream": true, "max_tokens": 100, "messages": messages}
			if body, err := json.Marshal(fields); len(body) >= requestBytes {
				return body, err
			}
		}
	}

	return nil, errors.New("the guides were not found: run `make bench WHAT=gateway`")
}

// ask sends a request, and notes the wait for its first token. It fails unless all tokens arrive.
func (r *route) ask(ctx context.Context, body []byte) error {
	// Number the request, so that no cache knows it.
	body = bytes.Replace(body, []byte(`"content":"`), fmt.Appendf(nil, `"content":"%d `, len(r.waits)), 1)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+r.address+"/v1/chat/completions",
		bytes.NewReader(body))
	if err != nil {
		return err
	}

	req.Header = http.Header{"Authorization": {"Bearer " + r.token}, "Content-Type": {"application/json"}}
	began := time.Now()
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()

	tokens := 0
	last := ""
	for lines := bufio.NewScanner(res.Body); lines.Scan(); {
		last = lines.Text()
		if strings.Contains(last, `" token"`) {
			tokens++
			if tokens == 1 {
				r.waits = append(r.waits, time.Since(began))
			}
		}
	}

	if tokens != answerEvents {
		return fmt.Errorf("%s answered %s with %d tokens, want %d: %s", r.name, res.Status, tokens, answerEvents, last)
	}
	return periodic.Sleep(ctx, requestPause)
}

// gateway measures the stand-in alone, and through a plain proxy, the service and LiteLLM.
func (s *service) gateway(ctx context.Context, w io.Writer, opts options) error {
	routes := []*route{
		{name: "the backend alone", perRound: 50},
		{name: "a plain Go proxy", perRound: 50},
		{name: "bizra", perRound: 50, pid: s.pid},
		{name: "LiteLLM", token: "sk-bench", perRound: 12},
	}

	for _, r := range routes {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		r.address = l.Addr().String()
		_ = l.Close() // only its port is needed
	}

	backend := "http://" + routes[0].address
	port := func(r *route) string { return strings.TrimPrefix(r.address, "127.0.0.1:") }
	self, err1 := os.Executable()
	body, err2 := request()
	settings := fmt.Appendf(nil, "model_list: [{model_name: stand-in, "+
		"litellm_params: {model: openai/stand-in, api_base: '%s/v1', api_key: none}}]", backend)
	err3 := os.WriteFile(s.path("litellm.yaml"), settings, 0o600)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	for i, command := range map[int][]string{
		0: {self, "serve", routes[0].address, ""},
		1: {self, "serve", routes[1].address, backend},
		3: {opts.liteLLM, "--config", s.path("litellm.yaml"), "--host", "127.0.0.1", "--port", port(routes[3])},
	} {
		c := exec.CommandContext(ctx, command[0], command[1:]...) //nolint:gosec // this program, and the one that the caller installed
		c.Env = []string{
			"HOME=" + s.home, "LITELLM_LOCAL_MODEL_COST_MAP=True", "LITELLM_LOG=ERROR",
			"LITELLM_MASTER_KEY=" + routes[3].token,
		}
		c.Stderr = os.Stderr
		if err := c.Start(); err != nil {
			return err
		}
		defer func() { //nolint:gocritic // all of them run until the end
			_ = c.Process.Kill()
			_ = c.Wait()
		}()
		routes[i].pid = c.Process.Pid
	}

	routes[2].token, err1 = s.addBackend(ctx, port(routes[2]), backend)
	if err1 != nil {
		return err1
	}
	if err := s.takeTurns(ctx, routes, body); err != nil {
		return err
	}

	// The backend has served all routes, so only its own share counts.
	routes[0].micros *= float64(routes[0].perRound) / float64(3*routes[0].perRound+routes[3].perRound)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\trequests\tfirst token p50 ms\tp99 ms\tadded p50 ms\tadded p99 ms\tcpu ms\t")
	for _, r := range routes {
		slices.Sort(r.waits)
		p50 := r.waitMillis(50)
		p99 := r.waitMillis(99)
		fmt.Fprintf(t, "%s\t%d\t%.2f\t%.2f\t%.2f\t%.2f\t%.2f\t\n",
			r.name, len(r.waits), p50, p99, p50-routes[0].waitMillis(50), p99-routes[0].waitMillis(99),
			r.micros/1000/float64(len(r.waits)))
	}

	fmt.Fprintf(t,
		"\nA request has %d bytes, and its answer %d events. cpu is for one request; for bizra, it includes the recording and the region.\n",
		len(body), answerEvents)
	return t.Flush()
}

// addBackend makes a backend the only one of the gateway, and returns a token.
func (s *service) addBackend(ctx context.Context, port, backend string) (string, error) {
	settings := fmt.Appendf(nil, "port: %s\nbackends: {here: {tier: edge, url: '%s'}}", port, backend)
	if err := os.WriteFile(s.path("models.yaml"), settings, 0o600); err != nil {
		return "", err
	}
	var created struct{ Token string }
	err := s.ask(ctx, &created, "access", "token", "--role", "models", "--name", "bench", "--dir", "project")
	return created.Token, err
}

// takeTurns measures the routes. It fails unless the ledger then has each of the service's answers once.
func (s *service) takeTurns(ctx context.Context, routes []*route, body []byte) (err error) {
	starting, cancel := context.WithTimeout(ctx, 3*patience)
	defer cancel()

	for _, r := range routes {
		// The first requests are slow.
		for range 5 {
			ask := func(ctx context.Context) error { return r.ask(ctx, body) }
			if err := proc.Poll(starting, "wait for "+r.name, ask); err != nil {
				return err
			}
		}
	}

	tally := func() (results int64) { // the first call notes the processor times, and the second what they grew by
		_, failed := s.bizra(ctx, "hook", "flush")
		for _, r := range routes {
			micros, unread := proc.CPUMicros(r.pid)
			r.micros = micros - r.micros
			err = errors.Join(err, unread)
		}
		results, unread := s.results(ctx)
		err = errors.Join(err, failed, unread)
		return results
	}

	before := tally()
	for round := range rounds {
		for _, r := range routes {
			r.waits = r.waits[:round*r.perRound]
			for i := 0; i < r.perRound && err == nil; i++ {
				err = r.ask(ctx, body)
			}
			if err != nil {
				return err
			}
		}
	}

	got := tally() - before
	want := int64(len(routes[2].waits))
	if err == nil && got != want {
		return fmt.Errorf("bizra gave %d answers, and the ledger has %d", want, got)
	}
	return err
}
