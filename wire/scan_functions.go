package wire

// noWarnings is the Parser of callers that have no response to put warnings in.
var noWarnings *Parser

// ScanPush is [Parser.ScanPush] without warnings.
func ScanPush(body []byte, each func(index int, item PushItem) error) error {
	return noWarnings.ScanPush(body, each)
}

// ScanAck is [Parser.ScanAck] without warnings.
func ScanAck(body []byte, batch bool) (AckRequest, error) { return noWarnings.ScanAck(body, batch) }

// ScanTransaction is [Parser.ScanTransaction] without warnings.
func ScanTransaction(body []byte) (Transaction, error) { return noWarnings.ScanTransaction(body) }

// ScanConfigure is [Parser.ScanConfigure] without warnings.
func ScanConfigure(body []byte) (ConfigureRequest, error) { return noWarnings.ScanConfigure(body) }

// ScanFetch is [Parser.ScanFetch] without warnings.
func ScanFetch(body []byte) (FetchRequest, error) { return noWarnings.ScanFetch(body) }

// ScanChanged is [Parser.ScanChanged] without warnings.
func ScanChanged(body []byte) ([]ChangedEntry, error) { return noWarnings.ScanChanged(body) }

// ScanTimers is [Parser.ScanTimers] without warnings.
func ScanTimers(body []byte) (ops []TimerOp, err error) { return noWarnings.ScanTimers(body) }

// ScanKV is [Parser.ScanKV] without warnings.
func ScanKV(route Op, params Params, body []byte) (ops []KVOp, err error) {
	return noWarnings.ScanKV(route, params, body)
}

// ScanEphemeralPush is [Parser.ScanEphemeralPush] without warnings.
func ScanEphemeralPush(body []byte) (EphemeralPush, error) { return noWarnings.ScanEphemeralPush(body) }

// ScanEphemeralAcks is [Parser.ScanEphemeralAcks] without warnings.
func ScanEphemeralAcks(body []byte) (EphemeralAcks, error) { return noWarnings.ScanEphemeralAcks(body) }

// ScanStreamRegistration is [Parser.ScanStreamRegistration] without warnings.
func ScanStreamRegistration(body []byte) (r StreamRegistration, err error) {
	return noWarnings.ScanStreamRegistration(body)
}
