package federationcmd

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

func TestARotationNamesTheAgentOfALogin(t *testing.T) {
	rotation := entry.Removal{Operator: federation.Key{1}, Successor: federation.Key{2}, AsOf: 9}
	login := wire.Grant{
		Name: "ada", Kind: "key", Role: "operator", State: "active",
		Operator: rotation.Operator.String(), Agents: []string{"cli-1234"},
	}

	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetErr(&out)
	noteFates(cmd, []wire.Grant{login}, []entry.Removal{rotation})
	if want := "ada (with its agent cli-1234)"; !strings.Contains(out.String(), want) {
		t.Errorf("the preview lacks %q:\n%s", want, &out)
	}
}
