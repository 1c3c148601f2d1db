package main

import (
	"cmp"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/node/doctor"
)

// checkNode checks a node on this machine, or the node in --node.
func checkNode(cmd *cobra.Command, folders []string) ([]doctor.Finding, error) {
	if len(folders) > 0 {
		return nil, usagef("%s: folders are for a check of agent CLIs, not for a check of a node", folders[0])
	}
	if !cmd.Flags().Changed("node") && (cmd.Flags().Changed("config") || cmd.Flags().Changed("home")) {
		given := nodeOptions(cmd)
		for _, name := range []string{"config", "home"} {
			if cmd.Flags().Changed(name) {
				_ = given.Flags().Set(name, textFlag(cmd, name)) // any text is valid
			}
		}
		return doctor.Local(cmd.Context(), cmp.Or(textFlag(cmd, "config"), textFlag(cmd, "home")), given, os.Getenv(tokenVariable))
	}

	nodes, err := targets(cmd)
	if err != nil {
		return nil, err
	}

	to, err := dial(cmd, -1)
	if err != nil {
		return nil, err
	}
	return doctor.Running(cmd.Context(), nodes[0], to), nil
}
