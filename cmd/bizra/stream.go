package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/node/login"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// streamKey returns the key for a connection to a multiaddr: the one in --connection-key, else the signer's, else a
// new one. Nodes accept the keys of registered agents.
func (opts *submissionOptions) streamKey(cmd *cobra.Command, signer pci.Signer) (*pci.PrivateKey, error) {
	if isGiven(cmd, "connection-key") {
		var err error
		if signer, err = openKey("connection-key", opts.connectionKey, "name the key file of a node"); err != nil {
			return nil, err
		}
	}

	if signer == nil {
		return newKey(), nil
	}

	key, ok := signer.(*pci.PrivateKey)
	if !ok {
		return nil, usagef("a connection to a multiaddr needs a private key, and an SSH agent does not reveal it: " +
			"name a key file with --connection-key, or an http:// URL with --node")
	}
	return key, nil
}

// dialStream returns a client that sends its HTTP requests over libp2p to the nodes at multiaddrs, for nodes without a
// reachable HTTP address.
func (opts *submissionOptions) dialStream(
	cmd *cobra.Command, multiaddrs []string, signer pci.Signer,
) (*client.Client, error) {
	key, err := opts.streamKey(cmd, signer)
	if err != nil {
		return nil, err
	}

	cfg := client.Config{
		RetriesMax: submitRetriesMax,
		UserAgent:  userAgent(),
		Token:      os.Getenv(tokenVariable),
		OnPause:    sayOnce(cmd),
	}

	return login.Dial(cmd.Context(), key, programVersion(), multiaddrs, cfg)
}
