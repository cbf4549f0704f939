"""`bench/platforms --live`: checks with running peers that a platform behaves the same after `meshctl migrate gateway-api`."""
