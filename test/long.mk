# The tests that `make test` leaves to `make test/long`, so that it stays under ten minutes on two cores.
# A name that matches nothing does no harm: a test that is not listed here runs in `make test`.

# Simulations that take seconds of CPU time each. CI runs them in a step of their own.
SIMULATION_PACKAGES := ./quota ./internal/controlplane/demand ./broker/seal
SIMULATIONS := \
	TestAFleetAdmitsThePlanAndAllOfIt \
	TestAGatewayDies \
	TestAGatewayIsCutOff \
	TestAGreedyKeyLeavesItsSiblingsTheRest \
	TestConcurrentClientsAreAdmittedWithinTenAttempts \
	TestConsumersAtThreeTimesTheRateNeverLoseAnAck \
	TestDegradedGatewayKeepsItsShare \
	TestFleetKeepsAdmittingWithoutRedis \
	TestIdleGatewaysUsageSurvivesRedisDataLoss \
	TestImpatientClientsDoNotDelayOneThatObeys \
	TestMonthlyUsageSurvivesRedisDataLoss \
	TestNoncesDoNotRepeat \
	TestObeyingRetryAfterTakesAtMostFiveAttempts \
	TestPredictionMatchesEnforcement

# Scenarios that start many servers, keep them under load, or wait through outages. CI runs them with the race detector.
SCENARIO_PACKAGES := ./test/e2e ./deploy
SCENARIOS := \
	TestABrokerStandsStill \
	TestACMEDelegationAndFailedValidations \
	TestACMEHandshakesSurviveRenewalAndOutages \
	TestACMEWildcardAndCustomDomains \
	TestAFailoverWithASynchronousStandbyLosesNothing \
	TestAFailoverWithAnAsynchronousStandbyLosesAnEnd \
	TestAHealthyFleetFiresNoAlert \
	TestARevocationReachesEveryGateway \
	TestATenantIsWipedThroughAKillOfEverything \
	TestAdminSurvivesADatabaseOutage \
	TestAdminWritesRaceAcrossGateways \
	TestExportAndImportAsCommands \
	TestGuides \
	TestKilledGatewaysStoreOneMessagePerTick \
	TestMoveGuards \
	TestMoves \
	TestPostgresDiesUnderLoad \
	TestProducersThatObeyRetryAfterGetIn \
	TestPrometheusScrapesAClustersMetrics \
	TestReconcileAfterRestoringACell \
	TestReconcileAfterRestoringTheControlDatabase \
	TestRestoresAroundAMove \
	TestRollingRestartAndADeathUnderLoad \
	TestSDKWorkersOutliveABrokersDeath \
	TestScheduleTicksFollowTheCluster \
	TestTheCellsDatabaseStandsStillUnderLoad \
	TestTheCellsDatabaseStopsUnderLoad \
	TestTheControlDatabaseStops \
	TestUsageEqualsTheClientsLedgerThroughKillsAndAnOutage \
	TestVanishingClients

# Browser tests: the accessibility tour of all pages in two themes, and the files that start several servers or load much data.
LONG_BROWSER := every page is accessible|(billing|login|moves|on-call|operator).spec

# LONG_TESTS is the pattern for go test's -run and -skip.
LONG_TESTS = ^($(subst $() ,|,$(strip $(SIMULATIONS) $(SCENARIOS))))$$
