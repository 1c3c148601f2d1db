package integration_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/workload"
)

// backupRig is a region with a backup.
type backupRig struct {
	*client.Client
	t     *testing.T
	node  *nodetest.Node
	agent workload.Agent
	dir   backup.Dir

	tileRequests    int                                   // number of tiles requested
	failAtTile      int                                   // request for a tile that fails; 0: none
	alterTile       func(t tlog.Tile, data []byte) []byte // changes a tile, as a dishonest node would; nil: no change
	forgedText      string                                // if set, it replaces the text of each attachment
	alterCheckpoint func(note []byte) []byte              // changes the checkpoint; nil: no change
	cursorStuck     bool                                  // a dishonest node's list of attachments never ends
	lostText        string                                // the node silently omits attachments that contain it
}

var errConnectionLost = errors.New("the connection was cut")

func newBackupRig(t *testing.T) *backupRig {
	t.Helper()
	return newBackupRigWith(t, nodetest.Options{})
}

func newBackupRigWith(t *testing.T, opts nodetest.Options, change ...func(*federation.Document)) *backupRig {
	t.Helper()
	node, err := nodetest.StartWith(t.Context(), opts, change...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	c, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	r := &backupRig{Client: c, t: t, node: node, dir: backup.Dir(filepath.Join(t.TempDir(), "backup"))}
	r.agent = workload.Agent{
		Client: c,
		Signer: client.Sender{Key: pci.NewKeyFromSeed([32]byte{7}), AgentID: "alice"},
		Record: &workload.Record{},
		Known: client.Context{
			PolicyHash: node.Document.Constitution.PolicyHash(),
			Region:     "a",
			Document:   fmt.Sprintf("%x", node.Document.Digest()),
		},
	}

	return r
}

func (r *backupRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *backupRig) path(path string) string { return filepath.Join(string(r.dir), path) }

// appendEntries adds entries to the ledger.
func (r *backupRig) appendEntries(count int) {
	r.t.Helper()
	for from := r.agent.Record.Len(); count > 0; {
		var steps []workload.Step
		for range min(count, 400) {
			steps = append(steps, workload.OpenStep("a", fmt.Sprint("s", from+len(steps))))
		}
		if _, err := r.agent.SubmitAll(r.t.Context(), steps); err != nil {
			r.t.Fatal(err)
		}
		count, from = count-len(steps), from+len(steps)
	}
}

func (r *backupRig) mustAccept(envelope *pci.Envelope, attachments ...attachment.Attachment) *outcome.Receipt {
	r.t.Helper()
	proof := client.Proof{Envelope: envelope, Attachments: attachments}
	receipt, err := r.Submit(r.t.Context(), proof.Submission())
	r.must(err)
	r.must(receipt.Err())
	return receipt
}

func (r *backupRig) mustSubmit(action string, data pci.Value, signer client.Sender) *outcome.Receipt {
	r.t.Helper()
	proof, err := r.Complete(r.t.Context(), &client.Payload{Action: action, Data: data, StateHash: new(string)}, signer)
	if err != nil {
		r.t.Fatal(err)
	}
	receipt, err := r.Submit(r.t.Context(), proof.Submission())
	if err != nil || !receipt.Accepted() {
		r.t.Fatalf("%s: %+v, %v", action, receipt, err)
	}
	return receipt
}

func (r *backupRig) mustSubmitFields(action string, fields map[string]any, signer client.Sender) {
	r.t.Helper()
	data, err := pci.FromGo(fields)
	if err != nil {
		r.t.Fatal(err)
	}
	r.mustSubmit(action, data, signer)
}

func (r *backupRig) Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error) {
	r.tileRequests++
	if r.tileRequests == r.failAtTile {
		return nil, errConnectionLost
	}
	data, err := r.Client.Tile(ctx, t, token)
	if err == nil && r.alterTile != nil {
		data = r.alterTile(t, data)
	}
	return data, err
}

func (r *backupRig) Checkpoint(ctx context.Context) ([]byte, error) {
	note, err := r.Client.Checkpoint(ctx)
	if err == nil && r.alterCheckpoint != nil {
		note = r.alterCheckpoint(note)
	}
	return note, err
}

func (r *backupRig) EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error) {
	page, err := r.Client.EntryAttachments(ctx, from, token)
	if err != nil {
		return nil, err
	}
	page.Attachments = slices.DeleteFunc(page.Attachments, func(listed wire.EntryAttachment) bool {
		return r.lostText != "" && strings.Contains(listed.Text, r.lostText)
	})
	for i := range page.Attachments {
		page.Attachments[i].Text = cmp.Or(r.forgedText, page.Attachments[i].Text)
	}

	if i := slices.IndexFunc(page.Attachments, func(t wire.EntryAttachment) bool { return t.Index > page.Attachments[0].Index }); i > 0 {
		page.Attachments, page.Next = page.Attachments[:i], &page.Attachments[i].Index // as if each entry's attachments filled a page
	}
	if r.cursorStuck {
		page.Next = &from
	}
	return page, err
}

func (r *backupRig) config() backup.Config {
	return backup.Config{Source: r, Dir: r.dir, Document: r.node.Document}
}

func (r *backupRig) runBackup() backup.Report {
	r.t.Helper()
	report, err := backup.Run(r.t.Context(), r.config())
	if err != nil {
		r.t.Fatal(err)
	}
	return report
}

func (r *backupRig) wantBackupError(cfg backup.Config, want error, says string) {
	r.t.Helper()
	if _, err := backup.Run(r.t.Context(), cfg); !errors.Is(err, want) || !strings.Contains(err.Error(), says) {
		r.t.Errorf("the backup ended with %v, want %v: %q", err, want, says)
	}
}

// auditedSize replays the backup and returns how many entries it has.
func (r *backupRig) auditedSize() int64 {
	r.t.Helper()
	report, err := audit.Run(r.t.Context(), audit.Config{
		Source:   r.dir,
		Store:    store.NewMemory(),
		Document: r.node.Document,
	})
	if err != nil {
		r.t.Fatalf("audit the backup: %v", err)
	}
	return report.Entries
}

// auditAndCheck does what `bizra ledger audit` does with a backup.
func (r *backupRig) auditAndCheck() (*backup.Contents, error) {
	if _, err := audit.Run(r.t.Context(), audit.Config{Source: r.dir, Store: store.NewMemory(), Document: r.node.Document}); err != nil {
		return nil, err
	}
	contents, err := r.dir.Check(r.t.Context(), func(int64, int64) {})
	if err != nil {
		return nil, err
	}
	err = contents.Err()
	return contents, err
}

// readFiles reads the backup, without its lock.
func (r *backupRig) readFiles() map[string][]byte {
	r.t.Helper()
	files := map[string][]byte{}
	err := fs.WalkDir(os.DirFS(string(r.dir)), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && path != "lock" {
			files[path], err = os.ReadFile(filepath.Join(string(r.dir), path))
		}
		return err
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return files
}

// prune lets the node prune. It returns the first entry, and the rest of the status for messages.
func (r *backupRig) prune() (first int64, progressText string) {
	r.t.Helper()
	progress, err := r.node.Prune(r.t.Context())
	r.must(err)
	status, err := r.Status(r.t.Context())
	r.must(err)
	return status.Ledger.First, fmt.Sprintf("%+v", progress)
}

func (r *backupRig) get(path string, header http.Header) (int, string) {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, r.node.URL+path, http.NoBody)
	r.must(err)
	maps.Copy(req.Header, header)
	res, err := http.DefaultClient.Do(req)
	r.must(err)
	defer res.Body.Close()

	if res.Header.Get("Content-Type") == wire.MediaEvents {
		return res.StatusCode, ""
	}
	body, err := io.ReadAll(res.Body)
	r.must(err)
	return res.StatusCode, string(body)
}

func (r *backupRig) wantResponse(path string, status int, says string) {
	r.t.Helper()
	if got, body := r.get(path, nil); got != status || !strings.Contains(body, says) {
		r.t.Errorf("GET %s: %d %.400q, want %d with %q", path, got, body, status, says)
	}
}
