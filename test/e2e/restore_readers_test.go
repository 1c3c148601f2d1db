package e2e

import (
	"bufio"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// cachingProxy keeps one URL while the node behind it is replaced. It caches immutable answers, as nginx does.
func cachingProxy(t *testing.T) (address string, serve func(*Node)) {
	var target atomic.Pointer[url.URL]
	var cache sync.Map
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target.Load()) }, FlushInterval: -1,
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
			w.WriteHeader(http.StatusServiceUnavailable)
		},
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/tile/") {
			proxy.ServeHTTP(w, r)
			return
		}

		found, _ := cache.Load(r.URL.String())
		answer, ok := found.(*httptest.ResponseRecorder)
		if !ok {
			answer = httptest.NewRecorder()
			proxy.ServeHTTP(answer, r)
			if strings.Contains(answer.Header().Get("Cache-Control"), "immutable") {
				cache.Store(r.URL.String(), answer)
			}
		}

		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		_, _ = w.Write(answer.Body.Bytes())
	}))
	t.Cleanup(server.Close)
	return server.URL, func(n *Node) {
		u, err := url.Parse(n.Ready.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		target.Store(u)
	}
}

func getWithID(t *testing.T, address, lastEventID string) io.ReadCloser {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
	if err != nil {
		t.Fatal(err)
	}

	req.Header.Set("Last-Event-ID", lastEventID)
	res, err := http.DefaultClient.Do(req)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("GET %s after %q: %v, %v", address, lastEventID, res, err)
	}
	return res.Body
}

// firstEvent returns the kind and the id of the first event after an id.
func firstEvent(t *testing.T, node, after string) (kind, id string) {
	t.Helper()
	body := getWithID(t, node+"/v1/events", after)
	defer body.Close()

	for lines := bufio.NewScanner(body); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), "id: "); ok {
			id = value
		} else if kind, ok := strings.CutPrefix(lines.Text(), "event: "); ok {
			return kind, id
		}
	}

	return "", ""
}

// TestRestore_NotifiesReaders restores a region twice from the same backup, behind one URL. Each kind of reader learns
// where the ledger continues.
func TestRestore_NotifiesReaders(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	node, dir := r.Voters[0], filepath.Join(r.Dir, "backup")
	address, serve := cachingProxy(t)
	serve(node)
	grow := func(name string, count int) (last int64) {
		var steps []workload.Step
		for i := range count {
			steps = append(steps, workload.OpenStep(r.Name, fmt.Sprint(name, i)))
		}

		if _, err := r.Agent(name, &workload.Record{}, node).SubmitAll(t.Context(), steps); err != nil {
			t.Fatal(err)
		}

		r.MustBizra("ledger", "backup", "--node", node.Ready.HTTP, "--out", filepath.Join(r.Dir, name)) // waits for the certificate
		r.MustBizra("ledger", "audit", "--node", address)
		status, err := node.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return status.Ledger.Size - 1
	}
	kept := grow("backup", 3) + 1
	checkBackupIsMonitored(t, node)
	checkBucketRecipe(t, r, dir)
	last := grow("lost", 260)
	c, err := client.New(client.Config{URLs: []string{address}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	next, stop := iter.Pull2(c.Events(t.Context(), client.EventsFrom{
		Index: &last,
		Kinds: []string{wire.EventReceipt},
	}))
	defer stop()
	if _, err := c.Calls("").List(t.Context(), wire.CallQuery{}); err != nil {
		t.Fatal(err)
	}
	held, _, _ := next()
	id := fmt.Sprint(last)
	for _, name := range []string{"a-4", "a-5"} {
		node.Kill()
		node = r.Add(filepath.Join(r.Dir, name))
		r.MustBizra("region", "recover", "--data-dir", node.DataDir, "--backup", dir, "--operator-key", r.Operator, "--yes")
		node.Start()
		reopen(r, node)
		serve(node)
		grow("of-"+name, 260)

		said := r.MustBizra("ledger", "watch", "--node", address, "--from", fmt.Sprint(last), "--generation", held.Generation, "--limit", "1")
		if want := fmt.Sprintf("continues at entry %d ", kept); !strings.Contains(said, want) {
			t.Errorf("%s: bizra ledger watch printed %q, want %q", name, said, want)
		}
		for held.Kind != wire.EventRestored && err == nil { // the stream may still have receipts of the lost ledger
			held, err, _ = next()
		}
		if err != nil || held.Restored.Continues != kept {
			t.Fatalf("%s: the stream has %+v, %v; want that the ledger continues at %d", name, held.Restored, err, kept)
		}
		if held, err, _ = next(); err != nil || held.Index != kept {
			t.Errorf("%s: the stream continues with %+v, %v; want entry %d", name, held, err, kept)
		}
		kind, now := firstEvent(t, address, id)
		if id = now; kind != wire.EventRestored || id != fmt.Sprintf("%d@%s", kept-1, held.Generation) {
			t.Errorf("%s: Last-Event-ID gets an event %q with the id %q", name, kind, id)
		}
		if kind, _ := firstEvent(t, address, id); kind != wire.EventReceipt {
			t.Errorf("%s: an id of the new generation gets an event %q", name, kind)
		}
		if _, err := c.Calls("").List(t.Context(), wire.CallQuery{After: 1}); client.WasRestored(err) == nil {
			t.Errorf("%s: a list continues with %v", name, err)
		}
		if page, err := c.Calls("").List(t.Context(), wire.CallQuery{After: 1}); err != nil || len(page.Calls) != 1 || page.Calls[0].Generation != held.Generation {
			t.Errorf("%s: the calls are %+v, %v; want the restore", name, page, err)
		}
	}
}

func checkBackupIsMonitored(t *testing.T, n *Node) {
	t.Helper()
	body := getWithID(t, n.Ready.HTTP+"/metrics", "")
	defer body.Close()
	if text, err := io.ReadAll(body); err != nil || !regexp.MustCompile(`\nbizra_backup_timestamp_seconds\S* [1-9]`).Match(text) {
		t.Errorf("the metrics do not have the time of the backup (%v)", err)
	}
}

// checkBucketRecipe runs the guide's commands for an object store. They may only copy, and only a sound backup.
func checkBucketRecipe(t *testing.T, r *Region, sound string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/cluster/backup.md")
	if err != nil {
		t.Fatal(err)
	}

	_, section, _ := strings.Cut(string(page), "## Keep a backup in an object store")
	recipe := strings.Split(section, "```")[1]
	damaged := t.TempDir()
	copyFile(t, filepath.Join(sound, "checkpoint"), filepath.Join(damaged, "checkpoint"))
	for dir, want := range map[string]string{
		sound:                             strings.Repeat("copy ", 2),
		damaged:                           "",
		t.TempDir():                       "",
		filepath.Join(r.Dir, "unmounted"): "",
	} {
		script := `bizra() { "$0" "$@" >&2; }; rclone() { printf '%s ' "$1"; }` + strings.ReplaceAll(recipe, "/backup/eu", dir)
		sh := exec.CommandContext(t.Context(), "sh", "-c", script, r.binary)
		sh.Dir = r.Voters[0].DataDir
		if out, err := sh.Output(); string(out) != want || (err == nil) != (dir == sound) {
			t.Errorf("with %s, the recipe runs rclone %q and ends with %v; want %q", dir, out, err, want)
		}
	}
}
