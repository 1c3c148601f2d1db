// Command bizra-judge judges an event of an agent CLI in its own process. bizra-hook runs it if no service answers.
// It is separate from bizra because a program with a node's code takes longer to start than a decision takes.
//
// Exit codes: 0 success; 1 a failure at an event that is no tool call; 2 the tool call is blocked.
package main

import (
	"context"
	"os"

	"github.com/bizra/bizra/service/hook"
	"github.com/bizra/bizra/service/hook/relay"
)

func main() { os.Exit(run()) }

func run() int {
	cli, home, err := relay.Flags("bizra-judge", os.Args[1:], os.Stderr)
	if err != nil {
		return relay.ExitBlocked
	}

	ctx, cancel := context.WithTimeout(context.Background(), relay.AnswerTimeout) // bizra-hook does not wait longer
	defer cancel()

	return hook.Run(ctx, hook.Options{
		Dir:    home,
		Caller: relay.ThisProcess(cli),
		In:     os.Stdin,
		Out:    os.Stdout,
		Err:    os.Stderr,
	})
}
