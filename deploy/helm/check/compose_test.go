package check

import (
	"context"
	"slices"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
)

// TestCompose loads the file like `docker compose`, which refuses anything that is not in its schema.
func TestCompose(t *testing.T) {
	options, err := cli.NewProjectOptions([]string{"../../compose.yaml"})
	if err != nil {
		t.Fatal(err)
	}

	project, err := options.LoadProject(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if names := project.ServiceNames(); !slices.Equal(names, []string{"eu-1", "eu-2", "eu-3"}) {
		t.Errorf("the voters are %v", names)
	}

	published := map[string]bool{}
	for name, s := range project.Services {
		if len(s.Volumes) != 1 || s.Volumes[0].Source != name || s.Volumes[0].Target != "/var/lib/bizra" {
			t.Errorf("the data directory of %s: %+v", name, s.Volumes)
		}
		if len(s.Ports) != 1 || s.Ports[0].HostIP != "127.0.0.1" || s.Ports[0].Target != 4420 || published[s.Ports[0].Published] {
			t.Errorf("the ports of %s: %+v", name, s.Ports)
		}
		published[s.Ports[0].Published] = true
	}
}
