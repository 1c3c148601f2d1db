package e2e

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/test/kit/check"
)

// BenchmarkSizeOfWorkstation is [BenchmarkSize] for a workstation with a sixth of the calls. Its service is the server.
func BenchmarkSizeOfWorkstation(b *testing.B) {
	large := intFromEnv(b, "BIZRA_OPERATIONS", 300_000) / 6
	for b.Loop() {
		w := startSizedWorkstation(b)
		for _, calls := range []int{large / 10, large} {
			w.fill(calls)
			w.measure("first log after the calls", w.job("bizra log"))

			for _, line := range []string{
				"log", "log --text order-7", "log --dir /nowhere", "log --result blocked", "log --tool nope*", "log show " + w.oldestCall(),
				"status", "approve", "check ls",
			} {
				w.measureBest(line, w.job("bizra "+line))
			}
			w.measure("log -n 0 --json", w.job("bizra log -n 0 --json"))
			w.measure("doctor", w.job("bizra doctor"))
			w.measureIntegrations()
		}

		for _, nodes := range []string{"100", "1000"} {
			w.measure("bizra-sim --nodes "+nodes, w.job("bizra-sim --nodes "+nodes))
		}
		w.print(large/10, large)
	}
}

type sizedWorkstation struct {
	*costTable
	home  string
	calls int
}

func startSizedWorkstation(b *testing.B) *sizedWorkstation {
	b.Helper()
	w := &sizedWorkstation{home: check.Must(os.MkdirTemp("", "w"))} //nolint:usetesting // short, because it contains a socket
	w.costTable = newCostTable(b, homedir.Dir(filepath.Join(w.home, ".bizra")).ServicePID)
	b.Cleanup(func() {
		w.run(w.command("bizra down --purge --yes"))
		check.NoError(b, os.RemoveAll(w.home))
	})

	w.run(w.command("bizra up --yes"))
	return w
}

// command returns a command of the shell, as the user.
func (w *sizedWorkstation) command(line string) *exec.Cmd {
	c := exec.Command("sh", "-fc", "exec "+line) //nolint:noctx // it also cleans up
	c.Dir = w.home
	c.Env = []string{
		"HOME=" + w.home, "PATH=" + builtPrograms(w.tb).dir + ":/usr/bin:/bin",
		"PYTHONPATH=" + check.Must(filepath.Abs("../../sdk/python/src")), "PYTHONDONTWRITEBYTECODE=1",
	}
	return c
}

// job may exit with 1, as doctor does after a warning.
func (w *sizedWorkstation) job(line string) func() jobCost {
	return func() jobCost { return w.run(w.command(line), 1) }
}

// fill makes calls through a guard, as an SDK does.
func (w *sizedWorkstation) fill(calls int) {
	guard := w.command("bizra-guard")
	in, out := check.Must(guard.StdinPipe()), bufio.NewScanner(check.Must(guard.StdoutPipe()))
	check.NoError(w.tb, guard.Start())

	for ; w.calls < calls; w.calls++ {
		ids := fmt.Sprintf(`"session":"s%d","call":"%d"`, w.calls/20, w.calls)
		fmt.Fprintf(in, `{"id":1,"op":"begin",%s,"agent":"bot-%d","tool":"get_order","input":{"order":"order-%d"},"dir":%q}`+"\n",
			ids, w.calls/20%50, w.calls, w.home)
		if !out.Scan() || !strings.Contains(out.Text(), `"allow"`) {
			w.tb.Fatalf("the guard answers call %d with %q", w.calls, out.Text())
		}

		fmt.Fprintf(in, `{"op":"finish",%s,"output":"shipped"}`+"\n", ids)
		if w.calls%20 == 19 {
			fmt.Fprintf(in, `{"op":"end","session":"s%d"}`+"\n", w.calls/20)
		}
	}

	check.NoError(w.tb, in.Close(), guard.Wait())
	w.run(w.command("bizra hook flush"))
}

func (w *sizedWorkstation) oldestCall() string {
	listed := check.Must(w.command("bizra log --text order-7").Output())
	return strings.Fields(strings.Split(string(listed), "\n")[1])[0]
}

// measureIntegrations makes 100 calls through each.
func (w *sizedWorkstation) measureIntegrations() {
	const event = `{"session_id":"h%d","cwd":"/srv","hook_event_name":"'$e'","tool_name":"Bash","tool_use_id":"'$i'","tool_input":{"command":"ls '$i'"}}`
	const server = `while read -r l; do i=${l#*'"id":'}; echo '{"jsonrpc":"2.0","id":'"${i%%,*}"',"result":{"tools":[],"content":[]}}'; done`
	const request = `{"id":'$i',"jsonrpc":"2.0","method":"tools/call","params":{"name":"get_order","arguments":{"order":'$i'}}}`
	python := "import bizra\n@bizra.tool('reads')\ndef get(order): pass\nfor order in range(100): get(order)\n"

	for _, integration := range [][2]string{
		{"the hook", `for i in $(seq 100); do for e in PreToolUse PostToolUse; do echo '` + fmt.Sprintf(event, w.calls) + `' | bizra-hook; done; done`},
		{"bizra mcp", `for i in $(seq 100); do echo '` + request + `'; done | bizra mcp --name shop -- sh -c "$SERVER"`},
		{"the Python SDK", check.Must(exec.LookPath("python3")) + ` -c "$PYTHON"`},
	} {
		w.measure("100 calls through "+integration[0], func() jobCost {
			c := w.command(`sh -c "$SCRIPT"`)
			c.Env = append(c.Env, "SCRIPT="+integration[1], "SERVER="+server, "PYTHON="+python)
			return w.run(c)
		})
	}
}
