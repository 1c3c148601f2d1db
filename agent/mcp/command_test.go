package mcp

import (
	"context"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// stubbornServer is a server with a grandchild. Both ignore SIGTERM and the end of their input, and hold standard error
// open.
const stubbornServer = `trap '' TERM; (sleep 1000 & echo ready >&2; wait) & wait`

func TestCommand_WithholdsCredentialsOfBizra(t *testing.T) {
	check.E2E(t)
	t.Setenv("BIZRA_TOKEN", "token")
	t.Setenv("BIZRA_MODELS_TOKEN", "token")
	t.Setenv("BIZRA_PASSPHRASE", "passphrase")
	t.Setenv("BIZRA_NODE_JOIN", "invitation")
	t.Setenv("SHOP_TOKEN", "shop")

	var output []byte
	const script = `echo "$BIZRA_TOKEN$BIZRA_MODELS_TOKEN,$BIZRA_PASSPHRASE$BIZRA_NODE_JOIN,$SHOP_TOKEN"`
	server := Command([]string{"sh", "-c", script}, io.Discard)
	_ = server(t.Context(), func() *message { return nil }, func(line []byte) { output = append(output, line...) })
	if strings.TrimSpace(string(output)) != ",,shop" {
		t.Errorf("the server printed %q, want only its own token", output)
	}
}

// TestCommand_NoProcessSurvivesClient runs the proxy in a process of its own, with none of our variables and a short
// PATH.
func TestCommand_NoProcessSurvivesClient(t *testing.T) {
	check.E2E(t)

	if script := os.Getenv("MCP_TEST_SERVER"); script != "" {
		_ = Run(context.Background(), Options{
			Governor: &fakeGovernor{},
			Server:   Command([]string{"sh", "-c", script}, os.Stderr),
			In:       os.Stdin,
			Out:      os.Stdout,
			Err:      os.Stderr,
		})
		return
	}
	for name, script := range map[string]string{
		"closed input":    stubbornServer,
		"SIGKILL":         stubbornServer,
		"the server ends": `trap '' TERM; sleep 1000 & echo ready >&2`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			self, err := os.Executable()
			noError(t, err)
			log, held, err := os.Pipe()
			noError(t, err)
			defer log.Close()

			proxy := exec.CommandContext(t.Context(), self, "-test.run=^TestCommand_NoProcessSurvivesClient$")
			proxy.Env, proxy.Stderr = []string{"PATH=/usr/bin:/bin", "BIZRA_E2E=1", "MCP_TEST_SERVER=" + script}, held
			in, err := proxy.StdinPipe()
			noError(t, err)
			noError(t, proxy.Start())
			noError(t, held.Close())
			noError(t, log.SetReadDeadline(time.Now().Add(check.Patience)))
			first := make([]byte, len("ready"))
			if _, err := io.ReadFull(log, first); err != nil || string(first) != "ready" {
				t.Fatalf("the server has not started: %q, %v", first, err)
			}

			switch name {
			case "SIGKILL":
				noError(t, proxy.Process.Signal(syscall.SIGKILL))
			case "closed input":
				noError(t, in.Close())
			}

			if _, err := io.ReadAll(log); err != nil {
				t.Errorf("a process still holds standard error: %v", err)
			}
			_ = proxy.Wait()
		})
	}
}

func TestCommand_ReportsServerFailure(t *testing.T) {
	check.E2E(t)

	for want, args := range map[string][]string{
		"full path":     {"no-such-server"},
		"exit status 3": {"sh", "-c", "exit 3"},
	} {
		if err := <-startProxy(t, Command(args, io.Discard)).ended; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", args, err, want)
		}
	}
}

func TestDefaultName(t *testing.T) {
	for command, want := range map[string]string{
		"npx -y @acme/server-git@1.2 /repo":           "server-git",
		"/usr/bin/python3 /srv/shop.py":               "shop",
		"docker run -i -e TOKEN -e A=/b mcp/github:1": "github",
		"uvx": "server",
		"uvx --index-url https://secret@packages.example shop": "shop",
	} {
		if got := DefaultName("", strings.Fields(command)); got != want {
			t.Errorf("%s: %q, want %q", command, got, want)
		}
	}
	if got := DefaultName("https://ada:secret@mcp.acme.com:8443/a?key=b", nil); got != "mcp_acme_com" {
		t.Errorf("a URL: %q, want its host", got)
	}
}

func TestDirsIn(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Chdir(home)
	if err := os.Mkdir("notes", 0o700); err != nil {
		t.Fatal(err)
	}
	got := DirsIn([]string{"/bin/sh", "-y", "", "missing", "~", "--root=~/notes", "notes", "/"})
	if want := []string{home, home + "/notes", home + "/notes", "/"}; !slices.Equal(got, want) {
		t.Errorf("the folders are %q, want %q", got, want)
	}
}

func TestDirsGiven_ExcludesServerCode(t *testing.T) {
	for _, command := range []string{"node /usr /etc /var", "uv --directory /usr run notes --dirs=/etc,/var"} {
		if got := DirsGiven(strings.Fields(command)); !slices.Equal(got, []string{"/etc", "/var"}) {
			t.Errorf("%s gives %q, want /etc and /var", command, got)
		}
	}
}

func TestDirsGiven_ReturnsOnlyWorkingDirectories(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, name := range []string{"notes", "code", "private", "clone"} {
		noError(t, os.Mkdir(home+"/"+name, 0o700))
	}
	noError(t, os.WriteFile(home+"/code/main.py", nil, 0o600))
	noError(t, os.Symlink("../private", home+"/clone/stdio"))
	t.Chdir(home + "/clone")

	for _, command := range []string{
		"npx -y files ../notes",
		"files --port 1 ~/notes",
		"files --exclude-dir ~/private ~/code --allowed-dirs ~/notes",
		"files --read-only=~/private ~/notes",
		"files stdio ~/notes",
		"uvx files --directory ~/notes",
		"uv run --with mcp --directory ~/code files ~/notes",
		"dotnet run --project ~/code -- ~/notes",
		"npm --prefix ~/code start ~/notes",
		"java -cp ~/code Main ~/notes",
		"npx tsx ~/code ~/notes",
		"python3 ~/code/main.py ~/code ~/notes",
		"fastmcp run ~/code/main.py ~/code ~/notes",
	} {
		if got := DirsGiven(strings.Fields(command)); !slices.Equal(got, []string{home + "/notes"}) {
			t.Errorf("%s gives %q, want only ~/notes", command, got)
		}
	}
}
