package integration_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDiskCheck_FindsFlippedBitWithoutStoppingVoter(t *testing.T) {
	check.E2E(t)

	for name, pattern := range map[string]string{
		"entries":  "series-45-values*",
		"offsets":  "series-45-index*",
		"hashes":   "series-48-values*",
		"rows":     "series-52-values*",
		"table":    "*.sst",
		"manifest": "MANIFEST-*",
	} {
		t.Run(name, func(t *testing.T) {
			v := startVoter(t, nil)
			v.advanceDays(40)
			node := check.Must(client.New(client.Config{URLs: []string{v.URL}}))
			defer node.Close()
			check.Equal(t, check.Must(node.CheckDisk(t.Context(), "")).Fault, "")

			path := check.Must(filepath.Glob(filepath.Join(v.DataDir(), datadir.DirState, pattern)))[0]
			data := check.Must(os.ReadFile(path))
			at := len(bytes.TrimRight(data, "\x00")) / 3
			file := check.Must(os.OpenFile(path, os.O_WRONLY, 0))
			_, err := file.WriteAt([]byte{data[at] ^ 1}, int64(at))
			check.NoError(t, err, file.Close())

			if fault := check.Must(node.CheckDisk(t.Context(), "")).Fault; !strings.Contains(fault, "bizra region recover") {
				t.Errorf("the check has found %q, want damage and how to repair it", fault)
			}
			check.NoError(t, v.Running().Failure())

			// Stopping may compact the table, and would then rightly fail.
			file = check.Must(os.OpenFile(path, os.O_WRONLY, 0))
			_, err = file.WriteAt(data[at:at+1], int64(at))
			check.NoError(t, err, file.Close())
		})
	}
}
