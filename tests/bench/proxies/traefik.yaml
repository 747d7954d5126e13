http:
  routers:
    shop: {rule: "Host(`shop.test`)", service: shop, tls: {}}
  services:
    shop: {loadBalancer: {servers: [{url: "http://$backend"}]}}
tls:
  stores:
    default: {defaultCertificate: {certFile: $pem, keyFile: $pem}}
