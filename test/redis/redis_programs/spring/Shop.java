// SPDX-License-Identifier: Apache-2.0
package shop;

import jakarta.servlet.http.HttpSession;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.*;
import org.springframework.web.bind.annotation.*;

@SpringBootApplication
@EnableRedisIndexedHttpSession(maxInactiveIntervalInSeconds = 86400)
@RestController
public class Shop {
  static final String OWNER = FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;

  @Autowired FindByIndexNameSessionRepository<?> sessions;

  @PutMapping("/cart")
  void put(HttpSession session, @RequestBody String owner) {
    session.setAttribute(OWNER, owner);
  }

  @GetMapping("/cart")
  String get(HttpSession session) {
    String owner = String.valueOf(session.getAttribute(OWNER));
    return owner + " is in " + sessions.findByPrincipalName(owner).size() + " session";
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }
}
