package modelscmd

import (
	"bytes"
	"encoding/json"
	"io"
	"testing"

	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAudit_PrintsNoReceiptWithForgedSignature(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	home := check.Must(settings.Open(t.TempDir()))
	check.NoError(t, home.Configure(func(*settings.Config) {}))
	t.Setenv("BIZRA_HOME", home.Dir)

	r := &receipt.Receipt{Model: "m"}
	genuine := check.Must(r.Sign(pci.NewKeyFromSeed([32]byte{1})))
	r.Signature[40] ^= 1

	ctx, _ := target.WithLogin(t.Context()) // no connection is opened
	for isGenuine, text := range map[bool][]byte{true: genuine, false: check.Must(json.Marshal(r))} {
		var out bytes.Buffer
		cmd := newCmdAudit()
		cmd.SetArgs([]string{"-", "--print"})
		cmd.SetIn(bytes.NewReader(text))
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		if err := cmd.ExecuteContext(ctx); (err == nil) != isGenuine || bytes.Contains(out.Bytes(), text) != isGenuine {
			t.Errorf("genuine: %t: got %v and the output %q", isGenuine, err, &out)
		}
	}
}
