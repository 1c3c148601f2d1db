// Command bizra-guard judges and records tool calls in its own process. It has libp2p, with which a container joins a
// region, but neither Raft nor a ledger's store. So the packages of the SDKs can carry it.
//
// Without arguments, it does what `bizra guard` does: it answers the JSON lines of an SDK. It has --local too.
// Exit codes: 0 success; 1 records still wait in the outbox; 2 wrong usage.
//
// `bizra-guard --connect` relays HTTP requests to the region of $BIZRA_INVITATION, for an SDK's own proofs.
//
// `bizra-guard hook` judges one event of an agent CLI. bizra-hook runs it if no service answers.
// Exit codes: 0 success; 1 a failure at an event that is no tool call; 2 the tool call is blocked.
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
An SDK starts bizra-guard and sends it JSON lines: see docs/reference/guard-protocol.md.
bizra-hook starts "bizra-guard hook" if no service answers.`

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
		return judgeEvent(args[1:])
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

func judgeEvent(args []string) int {
	cli, home, err := relay.Flags("bizra-guard hook", args, os.Stderr)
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
