package service

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/gateway"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/fakemodel"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// newHomeDir returns a user's directory with a region. Its path is short enough for sockets.
func newHomeDir(t *testing.T) homedir.Dir {
	t.Helper()
	path, err := os.MkdirTemp("", "service") //nolint:usetesting // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(path) })
	dir := homedir.Dir(path)
	g, err := homedir.Open(path)
	if err != nil {
		t.Fatal(err)
	}

	err = errors.Join(g.Configure(func(c *settings.Config) { c.Nodes = []string{dir.URL()} }),
		fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration).WriteDataDir(dir.Path(homedir.Region), "a", 0))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func startService(t *testing.T, dir homedir.Dir) *Service {
	t.Helper()
	s, err := Start(t.Context(), Config{Dir: dir, Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(s.Failure(), s.Close()); err != nil {
			t.Error(err)
		}
	})

	return s
}

// sendHookEvent asks the service about a command as bizra-hook does, and returns the response.
func sendHookEvent(t *testing.T, dir homedir.Dir, id, command string) string {
	t.Helper()
	event := fmt.Sprintf(`{"session_id":"s","cwd":"/home/ada/shop","transcript_path":%q,"hook_event_name":"PreToolUse","tool_name":"Bash","tool_use_id":%q,"tool_input":{"command":%q}}`,
		dir.Path("s.jsonl"), id, command)
	a, err := relay.Forward(string(dir), relay.ThisProcess("claude"), []byte(event))
	if err != nil || a == nil {
		t.Fatalf("the service does not answer about %s: %v", command, err)
	}
	return string(a.Out)
}

func TestService_RecordsCallsAcrossRestart(t *testing.T) {
	check.E2E(t)

	dir := newHomeDir(t)
	region, err := client.New(client.Config{URLs: []string{dir.URL()}})
	if err != nil {
		t.Fatal(err)
	}
	defer region.Close()

	for n := 1; n <= 2; n++ {
		s := startService(t, dir)
		if response := sendHookEvent(t, dir, fmt.Sprint("call", n), "rm -rf /"); !strings.Contains(response, "deny") {
			t.Fatalf("the service answers %s, want a denial", response)
		}

		check.Eventually(t, check.Patience, fmt.Sprintf("the ledger has %d stopped calls", n), func() bool {
			a, err := region.Calls("").List(t.Context(), wire.CallQuery{Verdict: string(outcome.Denied)})
			return err == nil && len(a.Calls) == n
		})
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if dir.Has(relay.FileSocket) || dir.Has(homedir.NodeSocket) || dir.Has(homedir.APISocket) {
			t.Error("a closed service has left a socket")
		}
	}
}

func TestService_FailedStartLeavesNothingRunning(t *testing.T) {
	check.E2E(t)

	if _, err := Start(t.Context(), Config{Dir: homedir.Dir(t.TempDir())}); err == nil || !strings.Contains(err.Error(), "run `bizra up`") {
		t.Errorf("without a region, the error is %v, want the advice to run `bizra up`", err)
	}

	dir := newHomeDir(t)
	if err := os.WriteFile(dir.Path(relay.FileSocket), nil, homedir.FileMode); err != nil {
		t.Fatal(err)
	}
	if _, err := Start(t.Context(), Config{Dir: dir}); err == nil || !strings.Contains(err.Error(), "not a socket") {
		t.Fatalf("with a file in place of the hooks' socket, the error is %v", err)
	}
	if err := os.Remove(dir.Path(relay.FileSocket)); err != nil {
		t.Fatal(err)
	}
	startService(t, dir) // this needs the file lock of the region's data directory
}

func TestService_StopsWhenComponentFails(t *testing.T) {
	check.E2E(t)

	s, cause := &Service{failed: make(chan struct{})}, errors.New("the disk is full")
	s.run(func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})
	s.run(func(context.Context) error { return cause })
	<-s.Failed()
	if err := s.Close(); err != nil || !errors.Is(s.Failure(), cause) {
		t.Errorf("the failure is %v and Close returns %v, want %v and nil", s.Failure(), err, cause)
	}
}

// joinUnreachableTeam makes the user a member of a team whose region does not respond.
func joinUnreachableTeam(t *testing.T, dir homedir.Dir) {
	t.Helper()
	doc := fsmtest.New(1, 1).Document
	joined := &Team{Profile: connect.Profile{Region: doc.Regions[0].Name, Document: doc}}
	if err := joined.Save(dir); err != nil {
		t.Fatal(err)
	}
}

// The log can be read with and without a service. Reading it records nothing, not even a refusal in the transcript.
func TestService_ServesCallLogQueries(t *testing.T) {
	check.E2E(t)

	for name, prepare := range map[string]func(*testing.T, homedir.Dir){
		"own region": func(*testing.T, homedir.Dir) {},
		"team":       joinUnreachableTeam,
	} {
		t.Run(name, func(t *testing.T) {
			dir := newHomeDir(t)
			prepare(t, dir)
			g, err := homedir.Open(string(dir))
			if err != nil {
				t.Fatal(err)
			}
			log := &calllog.Log{Home: g}
			expect := func(when string) {
				t.Helper()
				c, err := log.Resolve(t.Context(), "1")
				if err != nil || c.Command != "ls secrets" || c.Dir != "/home/ada/shop" || c.Result != "" {
					t.Fatalf("%s, the newest call is %+v (%v), want `ls secrets` without a result", when, c, err)
				}
			}
			s := startService(t, dir)
			sendHookEvent(t, dir, "t1", "ls secrets")
			expect("with a service")
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}

			refusal := `{"message":{"content":[{"type":"tool_result","tool_use_id":"t1"}]},"toolDenialKind":"user-rejected","toolDenialByPerson":true}` + "\n"
			if err := os.WriteFile(dir.Path("s.jsonl"), []byte(refusal), homedir.FileMode); err != nil {
				t.Fatal(err)
			}
			before := digestFiles(t, dir)
			expect("without a service")
			if after := digestFiles(t, dir); !maps.Equal(before, after) {
				t.Errorf("without a service, reading the log has changed the files from %v to %v", before, after)
			}

			startService(t, dir)
			expect("with a service again")
			checkOtherQueries(t, log)
		})
	}
}

// digestFiles returns the digest of each file in a user's directory, except the index.
func digestFiles(t *testing.T, dir homedir.Dir) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(string(dir)), ".", func(name string, f fs.DirEntry, err error) error {
		if err != nil || !f.Type().IsRegular() || strings.HasPrefix(name, datadir.FileCallIndex) {
			return err
		}
		text, err := os.ReadFile(dir.Path(name))
		files[name] = fmt.Sprintf("%.4x", sha256.Sum256(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// checkOtherQueries sends the other kinds of queries about a log with one call.
func checkOtherQueries(t *testing.T, log *calllog.Log) {
	t.Helper()
	ctx := t.Context()
	since := time.Now().Add(-time.Hour)
	until := time.Now().Add(time.Hour)
	found := check.Must(log.Agents(ctx, wire.CallQuery{Text: "secrets"}))
	if len(found.Agents) != 1 || found.Agents[0].Calls != 1 || !found.Complete {
		t.Errorf("the agents are %+v, want exactly one with one call", found)
	}
	if counts, err := log.Counts(ctx, since, until, time.Hour); err != nil || len(counts) == 0 {
		t.Errorf("the counts are %+v (%v), want the call", counts, err)
	}
	if _, err := log.Scores(ctx, since, until, time.Second); err == nil || !strings.Contains(err.Error(), "a multiple of") {
		t.Errorf("with a wrong step, the error is %v, want that of the index", err)
	}
	if n, err := log.CountUnsent(ctx); err != nil || n == 0 {
		t.Errorf("%d calls wait for a receiver (%v), want the call", n, err)
	}
	if _, err := log.Get(ctx, "zzzzzzzz"); !errors.Is(err, wire.ErrNotFound) {
		t.Errorf("for an unknown id, the error is %v, want %v", err, wire.ErrNotFound)
	}
}

func TestShortenLog_RotatesLongLog(t *testing.T) {
	check.E2E(t)

	path := filepath.Join(t.TempDir(), "service.log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	for _, text := range []string{strings.Repeat("a", logBytesMax-1), "b", "next"} {
		if _, err := log.WriteString(text); err != nil || rotateLog(path) != nil {
			t.Fatalf("the log cannot be written (%v) or shortened", err)
		}
	}

	now, _ := os.ReadFile(path)
	if old, _ := os.ReadFile(path + ".1"); string(now) != "next" || len(old) != logBytesMax {
		t.Errorf("the log has %.20q and the old one %d bytes, want only the next line and %d",
			now, len(old), logBytesMax)
	}
}

func TestService_RecordsModelResponse(t *testing.T) {
	check.E2E(t)

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := newHomeDir(t)
	model, err := fakemodel.Start(t.Context())
	must(err)
	defer model.Close()
	other, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(err)
	_, port, _ := net.SplitHostPort(other.Addr().String())
	must(os.WriteFile(dir.Path(settings.FileModels), fmt.Appendf(nil, "port: %s\nbackends: {b: {tier: pool, url: %q, models: {m: {}}}}", port, model.URL), homedir.FileMode))
	startService(t, dir)
	g, err := homedir.Open(string(dir))
	must(err)
	token, err := gateway.AddToken(g, &gateway.Token{Agent: "shop", Dir: t.TempDir()})
	must(err)
	must(other.Close())

	var proof string
	check.Eventually(t, check.Patience, "the gateway listens without a restart", func() bool {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://127.0.0.1:"+port+"/v1/messages",
			strings.NewReader(`{"model":"m","max_tokens":9,"stream":true,"messages":[{"role":"user","content":"hello"}]}`))
		must(err)
		r.Header.Set("X-Api-Key", token)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return false
		}
		defer response.Body.Close()

		if text, _ := io.ReadAll(response.Body); !strings.Contains(string(text), "message_stop") {
			t.Fatalf("the gateway answers %s", text)
		}

		proof = response.Header.Get(gateway.HeaderProof)
		return true
	})
	region, err := client.New(client.Config{URLs: []string{dir.URL()}})
	must(err)
	defer region.Close()
	check.Eventually(t, check.Patience, "the ledger has the proof of the record "+proof, func() bool {
		for r, err := range g.Store.Records() {
			if err == nil && r.ID == proof && r.Result == store.ResultDone && len(r.Proofs) == 1 {
				a, err := region.Calls("").List(t.Context(), wire.CallQuery{})
				return err == nil && len(a.Calls) == 1
			}
		}
		return false
	})
}
