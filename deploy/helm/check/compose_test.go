package check

import (
	"context"
	"slices"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
)

// TestCompose loads the file like `docker compose`, which refuses anything that is not in its schema.
func TestCompose(t *testing.T) {
	options, err := cli.NewProjectOptions([]string{"../../compose.yaml"}, cli.WithEnv([]string{
		"BIZRA_HOMES=/srv/acme", "BIZRA_USER=7:8",
	}))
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
		if len(s.Volumes) != 1 || s.Volumes[0].Source != "/srv/acme/"+name || s.Volumes[0].Target != "/var/lib/bizra" || s.User != "7:8" {
			t.Errorf("the home of %s: %+v of %s", name, s.Volumes, s.User)
		}
		if len(s.Ports) != 1 || s.Ports[0].HostIP != "127.0.0.1" || s.Ports[0].Target != 8420 || published[s.Ports[0].Published] {
			t.Errorf("the ports of %s: %+v", name, s.Ports)
		}
		published[s.Ports[0].Published] = true
	}
}
