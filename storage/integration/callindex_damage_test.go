package integration_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// A row without its arguments would make a search miss the call, including the search for copies to erase.
func TestCallIndex_FailsReadOfDamagedArguments(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	r := newBackupRig(t)
	id := fmt.Sprint(r.submitCall("s", "damaged order"))
	check.Must(r.Calls("").Get(t.Context(), id))

	path := filepath.Join(r.node.DataDir(), "attachments", "00000001")
	content := bytes.Replace(check.Must(os.ReadFile(path)), []byte("damaged"), []byte("dAmaged"), 1)
	r.must(os.WriteFile(path, content, 0o600))

	region := check.Must(client.New(client.Config{URLs: []string{r.node.URL}, RetriesMax: -1}))
	defer region.Close()

	_, getErr := region.Calls("").Get(t.Context(), id)
	_, searchErr := region.Calls("").List(t.Context(), wire.CallQuery{Text: "order"})
	_, entryErr := region.Entry(t.Context(), id, "")
	for name, err := range map[string]error{"the call": getErr, "a search": searchErr, "the entry": entryErr} {
		if !strings.Contains(fmt.Sprint(err), "is damaged") {
			t.Errorf("reading %s returned %v, want the damage", name, err)
		}
	}
}
