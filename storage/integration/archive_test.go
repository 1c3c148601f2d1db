package integration_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	agedDays       = 6
	sessionsPerDay = 130
	oldText        = "Ada asked for it long ago"
)

// archiveRig is a region that has run for some days, and may prune its first tile.
type archiveRig struct {
	*backupRig
	oldStep             *outcome.Receipt // of the only step of the session "old", on the first day
	memory              *outcome.Receipt // with the same text, from the same day
	author              *fsmtest.Sender
	bundleBeforePruning []byte // its bundle from that day
}

// newArchiveRig starts a node with an archive, which may be "none". It runs no backup after the first day,
// so a node with an archive has not pruned yet. The session "long" has a step on each day.
func newArchiveRig(t *testing.T, dir backup.Dir, archive string) *archiveRig {
	t.Helper()
	configure := nodetest.WithRetention(2, archive)
	r := &archiveRig{backupRig: newBackupRigWith(t, nodetest.Options{DaysAgo: agedDays, Configure: configure}, fsmtest.ShortHistory)}
	r.dir = dir

	text := attachment.Attachment{Text: oldText}
	digest, err := text.Digest()
	r.must(err)
	agent := r.node.Agent()
	r.oldStep = r.mustAccept(agent.Sign("session.open", map[string]any{"region": "a", "session": "old", "reason": digest.Fields()}, ""), text)
	r.memory = r.mustAccept(agent.Sign("memory.store", map[string]any{"region": "a", "scope": "person", "text": digest.Fields()}, ""), text)
	r.author = agent
	long := r.mustAccept(agent.Sign("session.open", map[string]any{"region": "a", "session": "long"}, ""))
	r.bundleBeforePruning, err = r.Bundle(t.Context(), r.oldStep.Digest, true)
	r.must(err)
	r.runBackup()

	for day := range agedDays {
		_, err := r.node.PassDay(t.Context(), sessionsPerDay)
		r.must(err)
		agent.NowMillis = r.node.Clock.Wall().UnixMilli()
		long = r.mustAccept(agent.Sign("session.branch", map[string]any{"session": "long", "name": fmt.Sprint("b", day)}, long.Head))
	}
	return r
}

func (r *archiveRig) oldIndex() string { return fmt.Sprint(*r.oldStep.Index) }

// verifiedBundles returns all kinds of bundles after pruning, by name. It checks them with the verifier of Go.
func (r *archiveRig) verifiedBundles() map[string][]byte {
	r.t.Helper()
	ctx := r.t.Context()
	trust, err := verify.NewTrust(r.node.Document.Canonical(), "")
	r.must(err)

	all := map[string][]byte{}
	add := func(name, session string, hasState bool) func([]byte, error) {
		return func(text []byte, err error) {
			if err != nil {
				r.t.Fatalf("get the bundle %s: %v", name, err)
			}
			proved, err := trust.Verify(text)
			if err != nil || proved.Entry.Outcome.Session != session {
				r.t.Fatalf("verify the bundle %s: %+v, %v; want a step of session %s", name, proved, err, session)
			}
			if parsed, _ := certificate.ParseBundle(text); (parsed.State != nil) != hasState {
				r.t.Errorf("the bundle %s has the state %v, want one: %v", name, parsed.State, hasState)
			}
			all[name] = text
		}
	}

	add("before-pruning", "old", false)(r.bundleBeforePruning, nil)
	add("node-by-index", "old", false)(r.Bundle(ctx, r.oldIndex(), true))
	add("archive-by-index", "old", false)(r.dir.Bundle(ctx, r.oldIndex()))
	add("archive-by-digest", "old", false)(r.dir.Bundle(ctx, r.oldStep.Digest))
	add("archive-by-session", "old", false)(r.dir.SessionBundle(ctx, "old"))
	add("live-session", "long", true)(r.SessionBundle(ctx, "long", true))
	expired := r.expiredSession()
	add("expired-session", expired, false)(r.SessionBundle(ctx, expired, true))
	return all
}

// expiredSession returns a session that has expired, and whose entry the node has not pruned.
func (r *archiveRig) expiredSession() string {
	r.t.Helper()
	first, _ := r.prune()
	list, err := r.ActiveSessions(r.t.Context(), "", first+10, 1)
	if err != nil || len(list.Sessions) != 1 || !list.Sessions[0].Expired || list.Sessions[0].Opener == "" {
		r.t.Fatalf("list a session soon after entry %d: %+v, %v; want an expired one with its opener", first, list, err)
	}
	return list.Sessions[0].ID
}

// requestAllRoutes asks for every route and page with old and new arguments. None may fail with a fault of the node, or
// with a status that openapi.json does not list.
func (r *archiveRig) requestAllRoutes() {
	r.t.Helper()
	type operation struct {
		Parameters []struct{ Name string }
		Responses  map[string]any
	}
	var api struct {
		Paths map[string]struct{ Get *operation }
	}
	r.must(json.Unmarshal([]byte(wire.OpenAPI), &api))

	queries := map[string]string{
		"from": "0", "after": "1", "before": "5", "order": "oldest", "search": r.oldIndex(), "session": "old",
		"since": time.Now().Add(-agedDays * nodetest.Day).UTC().Format(time.RFC3339), "until": "2020-01-01T00:00:00Z",
	}
	ids := []string{
		"0", r.oldIndex(), "700", r.oldStep.Digest, r.memory.Digest, "old", "long", r.expiredSession(), "agent-1", "000", "0/000", "1/000.p/2",
	}
	placeholder := regexp.MustCompile(`\{\w+\}`)
	visited := map[string]bool{}
	visit := func(pattern string, listed map[string]any) {
		for _, id := range ids {
			path := placeholder.ReplaceAllString(pattern, id)
			if visited[path] {
				continue
			}
			visited[path] = true

			status, body := r.get(path, nil)
			unlisted := status == http.StatusGone && listed != nil && listed["410"] == nil
			if status >= http.StatusInternalServerError || unlisted || strings.Contains(body, "corrupt") {
				r.t.Errorf("GET %s of a pruned node: %d %s", path, status, body[max(0, len(body)-600):])
			}
		}
	}

	for path, route := range api.Paths {
		if route.Get == nil {
			continue
		}
		visit(path, route.Get.Responses)
		for _, param := range route.Get.Parameters {
			if value, ok := queries[param.Name]; ok {
				visit(path+"?"+param.Name+"="+value, route.Get.Responses)
			}
		}
	}

	for _, path := range nodetest.PagePaths() {
		if strings.HasSuffix(path, "/") {
			path += "{id}"
			visit(path+"/proof", nil)
		}
		visit(strings.TrimSuffix(path, "{$}")+"?before=5", nil)
		if !strings.HasSuffix(path, "{id}") {
			visit(strings.TrimSuffix(path, "{$}"), nil)
		}
	}
	if len(visited) < 400 {
		r.t.Errorf("asked for %d addresses, want at least 400", len(visited))
	}
}

// TestPrunedNode_ReportsPrunedEntriesAsGone: every response says what is gone, and no reader takes that for damage.
func TestPrunedNode_ReportsPrunedEntriesAsGone(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newArchiveRig(t, backup.Dir(t.TempDir()), "none")
	first, why := r.prune()
	if first == 0 {
		t.Fatalf("the node has not pruned: %s", why)
	}
	r.requestAllRoutes()

	begins := fmt.Sprintf(`"first_entry":%d`, first)
	proof := "/v1/proofs/" + r.oldIndex()
	for status, paths := range map[int][]string{
		http.StatusGone: {
			proof, proof + "/bundle", proof + "/attachments", "/v1/entries/" + r.oldIndex(), "/v1/attachments",
			"/v1/events?from=0", "/tile/entries/000",
		},
		http.StatusNotFound: {"/v1/proofs/" + r.oldStep.Digest, "/v1/sessions/old", "/v1/sessions/old/bundle"},
		http.StatusOK: {
			"/v1/entries?order=oldest", "/v1/entries?since=2020-01-01T00:00:00Z", "/v1/entries/sessions",
			"/v1/calls", "/v1/certificates", "/v1/sessions/long/history",
		},
	} {
		for _, path := range paths {
			r.wantResponse(path, status, begins)
		}
	}
	r.wantResponse("/v1/sessions/"+r.expiredSession(), http.StatusNotFound, "session expired")
	r.wantResponse("/sessions/"+r.expiredSession(), http.StatusOK, "has expired")
	r.wantResponse("/v1/memories/"+r.memory.Digest, http.StatusOK, oldText)
	r.wantResponse("/sessions/long", http.StatusOK, "has pruned entries before")
	r.wantResponse("/ledger/"+r.oldIndex(), http.StatusGone, "--backup DIR")

	_, audited := audit.Run(t.Context(), audit.Config{Source: r, Store: store.NewMemory()})
	_, continued := backup.Run(t.Context(), r.config())
	for name, err := range map[string]error{"an audit": audited, "an old backup": continued} {
		mistaken := errors.Is(err, audit.ErrInvalid) || errors.Is(err, wire.ErrNotFound)
		if !errors.Is(err, merkle.ErrPruned) || mistaken || !backup.IsPermanent(err) {
			t.Errorf("%s ends with %v, want only a permanent ErrPruned", name, err)
		}
	}
}

// TestArchive_GatesPruningAndServesPrunedEntries: a node prunes only what its archive has, and then serves it from there.
func TestArchive_GatesPruningAndServesPrunedEntries(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "archive")
	r := newArchiveRig(t, backup.Dir(dir), dir)
	r.wantNoPruning("a stopped backup", "has only")
	r.runBackup()
	r.damageEachNeededFile()
	if first, why := r.prune(); first == 0 {
		t.Fatalf("the node has not pruned after the repair: %s", why)
	}

	r.requestAllRoutes()
	r.verifiedBundles()
	r.wantResponse("/v1/proofs/"+r.oldIndex()+"/attachments", http.StatusOK, oldText)
	r.wantResponse("/ledger/"+r.oldIndex()+"/proof", http.StatusOK, "certificate")
	for event, err := range r.Events(t.Context(), client.EventsFrom{Index: r.oldStep.Index}) {
		if err != nil || event.Receipt == nil || event.Receipt.Digest != r.oldStep.Digest {
			t.Errorf("the first event from a pruned entry on: %+v, %v; want its receipt", event, err)
		}
		break
	}

	// A first backup gets everything through the node.
	second := *r.backupRig
	second.dir = backup.Dir(t.TempDir())
	second.runBackup()
	if contents, err := second.auditAndCheck(); err != nil || contents.Present != 2 {
		t.Errorf("a new backup of a pruned node: %v, %v; want a valid one with both attachments", contents, err)
	}
	second.wantSnapshotRepaired()

	r.must(os.Rename(dir, dir+".away"))
	for _, path := range []string{"/v1/attachments", "/tile/entries/000", "/v1/proofs/" + r.oldIndex() + "/bundle"} {
		r.wantResponse(path, http.StatusServiceUnavailable, "cannot read this one from its archive")
	}
	r.must(os.Rename(dir+".away", dir))

	// The archive has an erased attachment until the next backup.
	r.eraseOldAttachments()
	r.wantResponse("/v1/proofs/"+r.oldIndex()+"/attachments", http.StatusOK, `{"attachments":[]}`)
	r.runBackup()
	r.wantErased()
}

func (r *archiveRig) eraseOldAttachments() {
	r.author.NowMillis = time.Now().UnixMilli()
	r.mustAccept(r.author.Sign("memory.forget", map[string]any{"region": "a", "memory": r.memory.Digest}, ""))
	r.mustSubmitFields("attachment.erase", map[string]any{"region": "a", "session": "old"}, client.Sender{Key: r.node.Operator})
}

func (r *archiveRig) wantErased() {
	r.t.Helper()
	for path, content := range r.readFiles() {
		if bytes.Contains(content, []byte(oldText)) {
			r.t.Errorf("%s of the archive still has the erased attachment", path)
		}
	}
}

func (r *archiveRig) wantNoPruning(after, says string) {
	r.t.Helper()
	if first, why := r.prune(); first != 0 || !strings.Contains(why, says) {
		r.t.Fatalf("after %s, the first entry is %d: %s; want 0, and %q", after, first, why, says)
	}
}

// damageEachNeededFile changes and removes each file on which the first tile depends, and puts it back.
func (r *archiveRig) damageEachNeededFile() {
	r.t.Helper()
	needed := regexp.MustCompile(`^(checkpoint|documents/|attachments/0|tile/(entries|0|1)/000)`)
	damaged := 0
	for path, intact := range r.readFiles() {
		if !needed.MatchString(path) {
			continue
		}
		damaged++

		changed := bytes.Clone(intact)
		changed[len(changed)-10] ^= 1
		r.must(os.WriteFile(r.path(path), changed, 0o600))
		r.wantNoPruning("a change of "+path, "bizra ledger backup")
		r.must(os.Remove(r.path(path)))
		r.wantNoPruning("the removal of "+path, "bizra ledger backup")
		r.must(os.WriteFile(r.path(path), intact, 0o600))
	}
	if damaged != 6 {
		r.t.Errorf("damaged %d files, want 6", damaged)
	}
}

func (r *backupRig) wantSnapshotRepaired() {
	r.t.Helper()
	files, err := filepath.Glob(r.path("snapshots/*"))
	if err != nil || len(files) != 1 {
		r.t.Fatalf("the backup has the snapshots %v, %v; want one", files, err)
	}
	intact, err := os.ReadFile(files[0])
	r.must(err)

	r.must(os.Truncate(files[0], int64(len(intact)-1)))
	if contents, err := r.dir.Check(r.t.Context(), func(int64, int64) {}); err != nil || contents.Err() == nil {
		r.t.Errorf("check a backup with a short snapshot: %v, %v; want a fault", contents, err)
	}

	all := r.config()
	all.All = true
	_, err = backup.Run(r.t.Context(), all)
	if repaired, _ := os.ReadFile(files[0]); err != nil || !bytes.Equal(repaired, intact) {
		r.t.Errorf("repair the snapshot: %v, and it has %d of %d bytes", err, len(repaired), len(intact))
	}
}

// TestTiles_CompressionIsNegotiatedAndBounded: a node compresses entries for those who ask, and a file cannot expand
// without a limit.
func TestTiles_CompressionIsNegotiatedAndBounded(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	r.appendEntries(20)

	const path = "tile/entries/000.p/20"
	for accepted, want := range map[string]bool{"gzip": true, "br, GZIP;q=0.5": true, "gzip;q=0.0": false, "br": false} {
		status, body := r.get("/"+path, http.Header{"Accept-Encoding": {accepted}})
		if got := strings.HasPrefix(body, "\x1f\x8b"); status != http.StatusOK || got != want {
			t.Errorf("Accept-Encoding %q: status %d, gzip: %v; want 200 and %v", accepted, status, got, want)
		}
	}

	r.must(os.MkdirAll(filepath.Dir(r.path(path)), 0o700))
	r.must(os.WriteFile(r.path(path), backup.Compress(make([]byte, 17<<20)), 0o600))
	if _, err := r.dir.Tile(t.Context(), audit.EntriesTile(0, 20), ""); !errors.Is(err, audit.ErrInvalid) {
		t.Errorf("read a tile of 17 MiB: %v, want ErrInvalid", err)
	}
}
