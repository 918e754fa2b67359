package wire

// HeaderSpoolOption is sent by a broker on /livez to say that it honours spool=false. Gateways of 0.10.0 require it.
const HeaderSpoolOption = "X-Queen-Spool-Option"

// SpoolAllowed reads the spool parameter from the raw query of a push: true by default, and false if the push must be
// refused rather than buffered. An invalid or repeated value is an InvalidRequest.
func SpoolAllowed(query []byte) (bool, error) {
	if len(query) == 0 {
		return true, nil
	}
	allowed := true
	var found [1]queryValue
	err := scanQuery(query, []string{"spool"}, found[:], false, func(key, value string) (err error) {
		allowed, err = queryBool(key, value)
		return err
	})
	return allowed, err
}
