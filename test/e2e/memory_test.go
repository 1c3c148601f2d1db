package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// filesWithWords returns the files below a folder that contain one of the words.
func filesWithWords(dir string, words ...string) (paths []string, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var content []byte
		if err == nil && d.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		for _, word := range words {
			if bytes.Contains(content, []byte(word)) {
				paths = append(paths, path)
			}
		}
		return err
	})
	return paths, err
}

// memoryRegion is a region of three voters, with two agents of different owners and an approver of the first.
type memoryRegion struct {
	*Region
	all                *client.Client
	ada, bob, approver client.Sender
}

func bootstrapMemoryRegion(t *testing.T) *memoryRegion {
	t.Helper()
	r := &memoryRegion{Region: Bootstrap(t, Options{Flags: []string{"--snapshot-entries", "4"}})}
	r.all = Client(t, []string{r.Voters[0].Ready.HTTP, r.Voters[1].Ready.HTTP, r.Voters[2].Ready.HTTP})
	operator, err := pci.LoadKey(r.Operator)
	if err != nil {
		t.Fatal(err)
	}

	register := func(id, owner string, approver bool) client.Sender {
		key := fsmtest.Key(id)
		agent := operate.Agent{ID: id, Type: "PAT", Owner: owner, Key: key.Public(), Approver: approver}
		agent.Teams = []string{"shop"}
		receipt, err := operate.RegisterAgent(agent).Submit(t.Context(), r.all, client.Operator(operator))
		if err != nil || !receipt.Accepted() {
			t.Fatalf("register %s: %+v, %v", id, receipt, err)
		}
		return client.Sender{Key: key, AgentID: id, Mask: secret.Mask}
	}

	r.ada, r.bob, r.approver = register("ada.cli", "ada", false), register("bob.cli", "bob", false), register("ada.approver", "ada", true)
	return r
}

func (r *memoryRegion) remember(n client.Note) *client.RememberResult {
	r.t.Helper()
	stored, err := r.all.Remember(r.t.Context(), n, r.ada)
	if err != nil {
		r.t.Fatalf("remember %q: %v", n.Text, err)
	}
	return stored
}

// expect checks what an agent recalls on each voter.
func (r *memoryRegion) expect(who client.Sender, query string, want ...string) {
	r.t.Helper()
	for _, voter := range r.Voters {
		found, err := voter.Client().Recall(r.t.Context(), wire.MemoryQuery{Query: query}, who.Key)
		var ids []string
		for _, m := range found {
			ids = append(ids, m.ID)
		}
		if err != nil || fmt.Sprint(ids) != fmt.Sprint(want) {
			r.t.Fatalf("%s recalls %q on %s: %+v, %v; want %v", who.AgentID, query, voter.Name, found, err, want)
		}
	}
}

// share stores a memory for a team, which must wait for an approval.
func (r *memoryRegion) share(text string) string {
	r.t.Helper()
	_, err := r.all.Remember(r.t.Context(), client.Note{Scope: "team:shop", Text: text}, r.ada)
	asks, ok := errors.AsType[*client.ApprovalError](err)
	if !ok {
		r.t.Fatalf("a team's memory gives %v, want a request for approval", err)
	}

	r.expect(r.bob, "")

	// A second attempt has another salt, so forgetting the first could not erase it.
	if _, err := r.all.Remember(r.t.Context(), client.Note{Scope: "team:shop", Text: text}, r.ada); err == nil {
		r.t.Fatal("the second attempt needs no approval")
	}

	// Staged copies last until the next snapshot. The caller checks that forgetting removes them too.
	isStaged := func(path string) bool { return filepath.Base(filepath.Dir(path)) == "staged" }
	for _, voter := range r.Voters {
		paths, _ := filesWithWords(voter.DataDir, text)
		if paths = slices.DeleteFunc(paths, isStaged); len(paths) > 0 {
			r.t.Fatalf("the text of a refused memory is in %v", paths)
		}
	}

	asks.Grant.Until = time.Now().Add(time.Hour)
	if receipt, err := r.all.Approve(r.t.Context(), asks.Grant, r.approver); err != nil || !receipt.Accepted() {
		r.t.Fatalf("approve: %+v, %v", receipt, err)
	}
	return r.remember(asks.Note).ID
}

func TestMemory_IsRecalledAndErasedOnEveryVoter(t *testing.T) {
	t.Parallel()
	r, ctx := bootstrapMemoryRegion(t), t.Context()
	r.expect(r.ada, "")
	if exists(filepath.Join(r.Voters[0].DataDir, datadir.FileMemory)) {
		t.Error("a region without memories has an index")
	}
	const token = "ghp_" + "u8Jk2LmQ9xT4vB7nR1sW5yZ3aC6dE0fGhIjK"
	note := client.Note{Scope: "person", Text: "The staging database is qzvjxk, with " + token}
	if _, err := r.all.Remember(ctx, client.Note{Scope: "person", Text: "a", Sources: []string{token}}, r.ada); err == nil {
		t.Error("a token passed for a source") // and no file may have it at the end
	}
	first := r.remember(note).ID
	if again := r.remember(note); again.ID != first || !again.Known || !again.Masked {
		t.Errorf("the same text again gives %+v, want the known memory %s, masked", again, first)
	}
	r.expect(r.ada, "databases", first)
	second := r.remember(client.Note{Scope: "person", Text: "The staging database is wkxqjz", Replaces: first}).ID
	r.expect(r.ada, "databases", second)
	shared := r.share("Deploy with jxzqvw")
	r.expect(r.bob, "", shared)
	kept := r.remember(client.Note{Scope: "person", Text: "Staging restarts at night"})
	if len(kept.Similar) != 1 || kept.Similar[0].ID != second {
		t.Errorf("the similar memories are %+v, want %s", kept.Similar, second)
	}
	if _, err := r.all.Remember(ctx, client.Note{Scope: "person", Text: strings.Repeat("a ", wire.MemoryBytesMax/2) + "a"}, r.ada); err == nil {
		t.Error("a text above the limit was stored")
	}

	if err := os.Remove(filepath.Join(r.Voters[1].DataDir, datadir.FileMemory)); err != nil {
		t.Fatal(err)
	}
	r.expect(r.ada, "", kept.ID, shared, second)

	words := []string{"qzvjxk", "wkxqjz", "jxzqvw", token}
	if paths, _ := filesWithWords(r.Voters[2].DataDir, words...); len(paths) == 0 {
		t.Fatal("no file has the words before they are forgotten")
	}
	if err := r.all.Forget(ctx, shared, r.bob); err == nil {
		t.Error("an agent of another owner erased a memory")
	}
	r.Voters[2].Kill()
	if err := errors.Join(r.all.Forget(ctx, second, r.ada), r.all.Forget(ctx, shared, r.ada)); err != nil {
		t.Fatal(err)
	}
	r.Voters[2].Start()
	Await(t, "wait until no file has the words, without a read", func(context.Context) error {
		for _, voter := range r.Voters {
			if paths, err := filesWithWords(voter.DataDir, words...); err != nil || len(paths) > 0 {
				return errors.Join(err, fmt.Errorf("the words are in %v", paths))
			}
		}
		return nil
	})
	r.Voters[2].AwaitReady()
	r.expect(r.ada, "", kept.ID)
}

func TestMemory_ErasureIsReportedAfterIndexPurge(t *testing.T) {
	t.Parallel()
	r := bootstrapMemoryRegion(t)
	voter := r.Leader()

	const word = "qzvjxk"
	id := r.remember(client.Note{Scope: "person", Text: "The database is " + word}).ID
	r.expect(r.ada, word, id)
	if err := r.all.Forget(t.Context(), id, r.ada); err != nil {
		t.Fatal(err)
	}

	if !busyWait(Patience, func() bool { return strings.Contains(voter.Log(), "erasure is complete") }) {
		t.Fatal("the voter did not report the erasure")
	}
	voter.Kill()

	if files, err := filesWithWords(voter.DataDir, word); err != nil || len(files) > 0 {
		t.Errorf("the voter has reported the erasure, but %v have the content (%v)", files, err)
	}
}

// callMemoryTool calls a tool of `bizra memory serve` as an agent, and returns its result.
func (u *user) callMemoryTool(agent, tool string, arguments map[string]any) string {
	u.t.Helper()
	ctx := u.t.Context()
	server := &mcp.CommandTransport{Command: u.command(ctx, u.program, "memory", "serve", "--agent", agent)}
	session, err := mcp.NewClient(&mcp.Implementation{Name: "test"}, nil).Connect(ctx, server, nil)
	if err != nil {
		u.t.Fatal(err)
	}
	defer session.Close()

	result, err := session.CallTool(ctx, &mcp.CallToolParams{Name: tool, Arguments: arguments})
	encoded, _ := json.Marshal(result)
	if err != nil || result.IsError {
		u.t.Fatalf("%s calls %s with %v: %s, %v", agent, tool, arguments, encoded, err)
	}
	return string(encoded)
}

// TestMemory_WorkstationSearchesByEmbedding uses a model of embeddings for which all texts mean the same.
func TestMemory_WorkstationSearchesByEmbedding(t *testing.T) {
	t.Parallel()
	var down atomic.Bool
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q struct {
			Model string
			Input []string
		}
		if down.Load() || json.NewDecoder(r.Body).Decode(&q) != nil || q.Model != "small" || r.URL.Path != "/v1/embeddings" {
			http.NotFound(w, r)
			return
		}

		var data []any
		for i := range q.Input {
			data = append(data, map[string]any{"index": i, "embedding": []float64{0.6, 0.8}})
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"data": data})
	}))
	t.Cleanup(backend.Close)
	u := newUser(t)
	u.placePrograms(filepath.Join(u.home, ".bizra", "bin"))
	config := "backends:\n  here: {tier: edge, url: '" + backend.URL + "'}\nembeddings: here/small\n"
	if err := os.WriteFile(filepath.Join(u.home, ".bizra", "models.yaml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	u.up()
	u.mustRun("memory", "add", "The tests need Postgres.")
	Await(t, "wait until a search without a common word finds the memory", func(context.Context) error {
		if out, notes, _ := u.run("memory", "search", "database"); !strings.Contains(out, "Postgres") || notes != "" {
			return errors.New(out + notes)
		}
		return nil
	})

	down.Store(true)
	const warning = "Search is degraded: the embedding endpoint failed"
	for _, query := range []string{"database", "Postgres"} { // without and with results
		for _, flag := range []string{"--json", "--all"} {
			if _, notes, code := u.run("memory", "search", query, flag); code != 0 || !strings.Contains(notes, warning) {
				t.Errorf("search %s %s: exit %d with %q, want 0 and a warning", query, flag, code, notes)
			}
		}
		if got := u.callMemoryTool("claude-code", "recall", map[string]any{"query": query}); !strings.Contains(got, warning) {
			t.Errorf("recall %s returns %s, want a warning", query, got)
		}
	}
}
