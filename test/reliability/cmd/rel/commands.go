package main

// commands are the subcommands, in the order of the help.
var commands = []command{runCommand, gateCommand, kafkaCommand, recoveryCommand, judgeCommand, mutantsCommand, noiseCommand, pollsCommand}
