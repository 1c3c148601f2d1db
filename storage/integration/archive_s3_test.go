//go:build s3

package integration_test

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/program"
)

// verifyInNode runs the TypeScript verifier, as it is built for the pages.
const verifyInNode = `
import { readFileSync } from "node:fs";
const { verify } = await import("data:text/javascript;base64," + readFileSync("../../node/ui/static/verifier.js", "base64"));
verify(readFileSync(process.argv[1]), readFileSync(process.argv[2]));`

// TestArchiveOnS3 needs the two mounts of docs/cluster/backup.md, which `make check-archive` makes. The verifiers of
// Go, Python and TypeScript accept the bundles from there.
func TestArchiveOnS3(t *testing.T) {
	program.Watch(t)

	mounts := os.Getenv("BIZRA_MOUNTS")
	if mounts == "" {
		t.Fatal("BIZRA_MOUNTS is not set: run `make check-archive`")
	}
	written := backup.Dir(filepath.Join(mounts, "backup/eu"))
	bucket := backup.Dir(filepath.Join(mounts, "archive/eu"))

	r := newArchiveRig(t, written, string(bucket))
	r.wantNoPruning("a stopped backup", "bizra ledger backup")
	r.runBackup()
	eventually(t, "the node prunes", func() (bool, any) {
		first, why := r.prune()
		return first > 0, why
	})

	r.dir = bucket
	r.wantResponse("/v1/proofs/"+r.oldIndex()+"/attachments", http.StatusOK, oldText)
	document := filepath.Join(t.TempDir(), "federation.json")
	r.must(os.WriteFile(document, r.node.Document.Canonical(), 0o600))
	for name, text := range r.verifiedBundles() {
		file := filepath.Join(t.TempDir(), name+".json")
		r.must(os.WriteFile(file, text, 0o600))
		for _, verifier := range [][]string{
			{"python3", "-m", "bizra.verify", file, "--federation", document},
			{"node", "--input-type=module", "--eval", verifyInNode, file, document},
		} {
			if out, err := exec.CommandContext(t.Context(), verifier[0], verifier[1:]...).CombinedOutput(); err != nil {
				t.Errorf("%s refuses the bundle %s: %v: %.2000s", verifier[0], name, err, out)
			}
		}
	}

	r.eraseOldAttachments()
	r.dir = written
	r.runBackup()
	r.dir = bucket
	eventually(t, "the bucket passes an audit, and has the erasure", func() (bool, any) {
		contents, err := r.auditAndCheck()
		return err == nil && contents.Present == 0, err
	})
	r.wantErased()
}

// eventually waits for a condition, because a mount shows new files late.
func eventually(t *testing.T, what string, holds func() (_ bool, whyNot any)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	for done, why := holds(); !done; done, why = holds() {
		if periodic.Sleep(ctx, time.Second) != nil {
			t.Fatalf("wait until %s: %v", what, why)
		}
	}
}
