// Command bench compares a bizra region with an etcd cluster on the same machine, each running as three processes. Runs
// alternate, so background load affects both systems. Tessera (one process) and another bizra build can also be
// included. With --finality, it compares regions with as many CometBFT validators, measuring until each operation is
// in a certificate or block. The first of those loads have clients in all regions.
//
// The region uses the default constitution and receives session transitions. A run fails unless every counted proof was
// evaluated by FATE and accepted. Clients run on the same machine, and signing time is included. The bizra and etcd
// clients use the same number of Go SDK instances, with default settings.
//
// Every system syncs a write before it is counted. After each round, every server must hold exactly the acknowledged
// operations. A rate includes the time that the call index needs to catch up, and is reported with the CPU time of the
// busiest server, which would be the bottleneck on separate machines.
//
// The systems do different work and offer different guarantees, as the report describes. This is a separate module so
// that bizra does not depend on them.
package main
