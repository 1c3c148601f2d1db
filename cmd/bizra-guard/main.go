// Command bizra-guard evaluates and records tool calls in a standalone process. It includes libp2p, so a container can
// join a region, but omits Raft and the ledger store so that it can ship in the SDK packages.
//
// Without arguments, it behaves like `bizra guard`, serving an SDK over JSON lines, and also accepts --local. Exit
// codes: 0 success; 1 records remain in the outbox; 2 usage error.
//
// `bizra-guard --connect` relays HTTP requests to the region of $BIZRA_INVITATION, for an SDK's own proofs.
//
// `bizra-guard hook` evaluates one agent CLI event. bizra-hook runs it if the service does not respond. Exit codes: 0
// success; 1 failure on an event other than a tool call; 2 the tool call is blocked.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/sidecar"
)

const usage = `usage: bizra-guard [--local | --connect | hook]
The SDKs start bizra-guard and send it JSON lines; see docs/spec/guard-protocol.md.
bizra-hook starts "bizra-guard hook" if the service is not responding.`

func main() { os.Exit(run(os.Args[1:])) }

func run(args []string) int {
	switch {
	case len(args) == 0:
		return exitCode(sidecar.Run(context.Background(), sidecar.Options{}))
	case len(args) == 1 && args[0] == "--local":
		return exitCode(sidecar.Run(context.Background(), sidecar.Options{Local: true}))
	case len(args) == 1 && args[0] == "--connect":
		return exitCode(sidecar.Relay(context.Background(), os.Stdin, os.Stdout))
	case args[0] == "hook":
		return evaluateEvent(args[1:])
	default:
		fmt.Fprintln(os.Stderr, usage)
		return 2
	}
}

func exitCode(err error) int {
	if err != nil {
		fmt.Fprintln(os.Stderr, "bizra:", err)
		return 1
	}
	return 0
}

func evaluateEvent(args []string) int {
	cli, home, err := relay.ParseFlags("bizra-guard hook", args, os.Stderr)
	if err != nil {
		return relay.ExitBlocked
	}

	// bizra-hook does not wait longer than this.
	ctx, cancel := context.WithTimeout(context.Background(), relay.ResponseTimeout)
	defer cancel()

	return hook.Run(ctx, hook.Options{
		Dir:    home,
		Caller: relay.ThisProcess(cli),
		In:     os.Stdin,
		Out:    os.Stdout,
		Err:    os.Stderr,
	})
}
