//go:build system && dotnet

package main

import "testing"

func TestAnyLanguageGuideWithDotNet(t *testing.T) {
	g := newGuideTest(t)
	// The example needs no package, so the SDK stays offline. It also leaves no compiler running.
	g.write("nuget.config", "<configuration><packageSources><clear/></packageSources></configuration>")
	g.env["DOTNET_CLI_TELEMETRY_OPTOUT"] = "true"
	g.env["DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE"] = "true"
	g.env["DOTNET_GENERATE_ASPNET_CERTIFICATE"] = "false"
	g.env["UseSharedCompilation"] = "false"
	g.checkEndpoint("dotnet run", "Hello, Ann (job ann)", 1)
}
