//go:build s3

package table

import (
	"crypto/rand"
	"os"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go/table"

	"github.com/bizra/bizra/test/kit/check"
)

// onS3 returns an empty lake in the bucket "audit" of the server at AWS_ENDPOINT_URL. `make check-lake` starts
// SeaweedFS for it.
func onS3(t *testing.T) *Lake {
	if os.Getenv("AWS_ENDPOINT_URL") == "" {
		t.Fatal(`set AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for an S3 server that has the bucket "audit"`)
	}
	return check.Must(Open(t.Context(), "s3://audit/"+rand.Text(), nil))
}

func TestS3_CreateAppendAndList(t *testing.T)        { testBasics(t, onS3(t)) }
func TestS3_OneOfConcurrentWritersWins(t *testing.T) { testWritersAtOnce(t, onS3(t)) }
func TestS3_SurvivesFailureAtEveryStep(t *testing.T) { testFailureAtEveryStep(t, onS3) }

func TestS3_Maintenance(t *testing.T) {
	ctx, l := t.Context(), onS3(t)
	table := check.Must(l.Create(ctx, name, schema, map[string]string{ice.MaxSnapshotAgeMsKey: "1"}))
	for range compactEvery + 3 {
		check.NoError(t, appendRows(ctx, table, 1))
		<-time.After(3 * time.Millisecond)
		check.NoError(t, table.Maintain(ctx))
	}

	table = reopenAndCheck(t, l)
	files := check.Must(l.catalog.(files).store(ctx).list(ctx, table.Location()+"/data/time_day=2026-01-01", "0"))
	if snapshots := len(table.ice.Metadata().Snapshots()); len(files) != 4 || snapshots > 2 {
		t.Errorf("%d data files and %d snapshots, want 4 and at most 2", len(files), snapshots)
	}
}
