package main

import (
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/connect"
)

func TestPurgeLeavesARunningNodeAlone(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_HOME", t.TempDir())
	user, err := homedir.Find()
	if err != nil {
		t.Fatal(err)
	}

	running, _, err := datadir.LockNew(user.Path(homedir.Nodes, "joined-1"))
	if err != nil {
		t.Fatal(err)
	}
	defer running.Unlock()

	var out strings.Builder
	code := run(t.Context(), []string{"down", "--purge", "--yes"}, strings.NewReader(""), &out, &out)
	if code == 0 || !strings.Contains(out.String(), "joined-1") || !cli.FileExists(filepath.Join(running.Dir, datadir.FileNodeKey)) {
		t.Errorf("exit code %d, want a refusal that names the home and keeps its key: %s", code, &out)
	}
}

func TestStatusAndDoctorSayThatANodeWaitsToBeAccepted(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_HOME", t.TempDir())
	user, err := homedir.Find()
	if err != nil {
		t.Fatal(err)
	}

	waiting, _, err := datadir.LockNew(datadir.Default(user.Path(homedir.Nodes)))
	if err != nil {
		t.Fatal(err)
	}
	defer waiting.Unlock()

	want := "waiting to be accepted as " + connect.Fingerprint(waiting.NodeKey.Public())
	for _, command := range []string{"status", "doctor"} {
		var out strings.Builder
		code := run(t.Context(), []string{command}, strings.NewReader(""), &out, &out)
		if code != 1 || !strings.Contains(out.String(), want) {
			t.Errorf("%s exits with %d, want 1 and %q: %s", command, code, want, &out)
		}
	}
}

func TestDevLeavesTheGatewayItsPort(t *testing.T) {
	if first := netip.MustParseAddrPort(daemon.HTTPDefault).Port(); models.DefaultPort >= first {
		t.Errorf("the gateway has port %d, but `bizra dev` takes the ports from %d on", models.DefaultPort, first)
	}
}
