package lake

import (
	"encoding/hex"
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/lake/table"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

// Verify derives every column again, so this also shows that the columns mean what they meant in 0.1.0.
func TestVerify_AcceptsFrozenTables(t *testing.T) {
	var dev struct{ Ledger corpus.Ledger }
	check.NoError(t, json.Unmarshal(corpus.Read(t, "expected.json"), &dev))
	frozen := check.Must(table.Open(t.Context(), corpus.Extract(t, "lake.tar.gz"), nil))

	for _, c := range []struct {
		name     table.Name
		document string
		want     corpus.Ledger
	}{
		{table.Name{Namespace: "dev", Table: "a"}, "federation.json", dev.Ledger},
		{table.Name{Namespace: "acme", Table: "eu"}, "team-federation.json", corpus.ReadReports(t).Team.Ledger},
	} {
		t.Run(c.name.Namespace, func(t *testing.T) {
			document := check.Must(federation.Parse(corpus.Read(t, c.document)))
			report, err := Verify(t.Context(), Config{Lake: frozen, Document: document, Moved: true}, c.name)

			check.NoError(t, err)
			check.Equal(t, report.Entries, c.want.Entries)
			check.Equal(t, hex.EncodeToString(report.Root[:]), c.want.Root)
		})
	}
}
